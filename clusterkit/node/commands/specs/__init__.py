"""The command table: the arguments, options, defaults and help of each command of a node.

Parsing, help, completion and the reference page follow from these specs. The specs are
separate from the handlers, so that the command line can parse a command without importing
the handlers.
"""
