"""The command `entity`: stored entities, as an operator sees and repairs them.

This is the tool's side; `inspection/` has the host's. The tool drives an export, import,
rewrite or check a page at a time. So its memory stays bounded, and the work ends when the
tool does.

An import reads its whole file before it changes a row. An edit names the revision that it
began with, so it overwrites no later change.
"""
