"""`cluster-cli`: one-shot commands, a prompt, and a node in the foreground.

`main.py` leads from the command line to the exit status, after `startup.py` has taken the
signals. `destination.py` chooses the address, cookies and TLS, and `client.py` sends a
command there. `errors.py` has the usage errors. `reference.py` generates the reference
page, and `demo_actors.py` has the demo's counter.

A command's options, defaults and help are in `node/commands/specs/`, or in
`parsing/command_table.py` if it needs no node. `node/commands/` collects its data, and
`output/` has its columns.
"""
