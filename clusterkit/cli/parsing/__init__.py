"""From a command line or a typed line to a `Request`.

Both are parsed by the same table of commands, without asking a node. The table has the
commands that a node declares, and those that need no node. Options may stand anywhere,
and cannot be abbreviated.
"""
