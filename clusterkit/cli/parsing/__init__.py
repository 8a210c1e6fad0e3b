"""From a command line or a typed line to a `Request`.

`tokenizer.py` splits a line of the prompt into words, with its quotes and comments.
`parser.py` matches words with a command, knows aliases such as `quit`, and words the
errors for unknown, missing or surplus words, also those of `entity`. `values.py` converts
and checks one word: a port, a count, or a handler's JSON.

`command_table.py` has the shared options with the default host, port and timeout, and the
groups of commands in `help`. It also declares `help`, `exit`, `run`, `demo`, `config`,
`store`, `cookie` and `completion`; the commands of a node are in `node/commands/specs/`.
"""
