"""The command table: the arguments, options, defaults and help of each command of a node.

Parsing, help, completion and the reference page follow from these specs. They lie apart
from the handlers, so that the command line parses without importing those.
"""
