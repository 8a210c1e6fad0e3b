"""Commands line by line: at the interactive prompt, or from a pipe.

Both run a line in the same way, on one connection that is dialled again when it is lost.
A command that was under way then fails and is not repeated, since it may have taken
effect.
"""
