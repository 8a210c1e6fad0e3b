"""The command table: the arguments, options, defaults and help of each command of a node.

The specs lie apart from the handlers, so that the command line parses without importing
those.

`tasks.py`, `limits.py`, `posts.py`, `reminders.py`, `jobs.py` and `locks.py` declare the
commands of these names, with the questions that a terminal asks first. `locks.py` also
says how many holders and waiters are named. They share `--of` (`list_options.py`), and
`--limit`, `--after` and `--prefix` (`node/commands/paging.py`).

`entity.py` declares `entity` and `show`, and the keys per batch. `table.py` declares all
others, such as `call`, `members` and `top`, and how many keys `entities` lists. The
duration of `bench` is in `node/commands/bench.py`. `command.py` has the classes of a spec, and
`--yes`.
"""
