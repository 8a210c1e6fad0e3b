"""Results, errors and help as text for people, or as JSON.

`render.py` chooses the text for a command's result. It has the columns of `nodes`,
`members`, `links`, `actors`, `entities` and the other short tables. `tasks.py`,
`limits.py`, `posts.py`, `reminders.py`, `jobs.py` and `locks.py` have the columns of
these commands, and `paging.py` their last lines. `actor_report.py` is the text of `show`,
`ring_picture.py` that of `ring`, `bench_picture.py` that of `bench`, and `help_pages.py`
that of `help`.

`tables.py` fits a table to the terminal. `printer.py` writes results and errors, also for
`--json`. `progress_line.py` draws the progress bar of any command.
"""
