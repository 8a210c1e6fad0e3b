"""The command table: the arguments, options, defaults and help of each command of a node.

The specs lie apart from the handlers, so that the command line parses without importing
those.

`tasks.py`, `limits.py`, `posts.py`, `reminders.py`, `jobs.py` and `locks.py` declare the
commands of these names, and share `list_options.py`. `entity.py` declares `entity` and
`show`. `table.py` declares all others, such as `call`, `members` and `top`, and joins
them. `command.py` has the classes of a spec.
"""
