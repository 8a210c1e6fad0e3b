"""From a command line or a typed line to a `Request`.

`tokenizer.py` splits a line into words, `parser.py` matches them with a command, and
`values.py` converts each one. `command_table.py` has the shared options with the default
host, port and timeout. It also declares `run`, `demo`, `config`, `store`, `cookie` and
`completion`; the commands of a node are in `node/commands/specs/`.
"""
