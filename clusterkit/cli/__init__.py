"""`cluster-cli`: one-shot commands, a prompt, and a node in the foreground.

`main.py` leads from the command line to the exit status, and has `--version`. Before
that, `startup.py` takes Ctrl-C, and has its status. `destination.py` picks the cookie and
the TLS files from options and variables. `client.py` sends a command, and words the
errors for a node that is unreachable or late. `errors.py` has only the classes and codes
of the command line's own errors; `parsing/` words the usage errors. `reference.py`
generates the reference page, and `demo_actors.py` has the demo's actors.

A command's options, defaults and help are in `node/commands/specs/`. Those of commands
without a node, and the default host, port and `--timeout`, are in
`parsing/command_table.py`. `node/commands/` collects a command's data, `output/` has its
columns, and `entity/question.py` asks before any command deletes something.
"""
