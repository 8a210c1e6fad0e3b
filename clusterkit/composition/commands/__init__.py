"""The commands of the optional parts: `entity`, `show`, and the lists of the store.

Every node takes them, and imports the code of one when it is first sent. Only tools may
send them. `node/commands/specs/` declares their arguments, since the command line and the
node check those without this code. They return what `--json` prints.
"""
