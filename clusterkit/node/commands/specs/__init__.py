"""The command table: the arguments, options, defaults and help of each command of a node."""
