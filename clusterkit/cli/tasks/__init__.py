"""The forms of `tasks` that take several requests: groups, and changes of many tasks.

Lists are read a page at a time, so no request holds the node. A retry or cancel of many
tasks lists them first, and then names them to the node in batches. So it leaves alone a
task that a hook starts in reaction.
"""
