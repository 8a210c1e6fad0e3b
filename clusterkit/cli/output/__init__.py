"""Results, errors and help as text for people, or as JSON.

`render.py` chooses the text for a command's result. It has the columns of `nodes`,
`members`, `why`, `links`, `actors`, `tree`, `entities`, `config show` and the other short
tables, and the lines of `watch`. `tasks.py`, `limits.py`, `posts.py`, `reminders.py`,
`jobs.py` and `locks.py` have the columns of these commands, and `paging.py` their "there
are more" and "tried again". `actor_report.py` is the text of `show`, `ring_picture.py`
that of `ring`, and `bench_picture.py` that of `bench`. `help_pages.py` lays out `help`,
and explains the exit statuses.

`tables.py` fits a table to the terminal. `printer.py` chooses between text and JSON, has
the `ok`, `data` and `error` around the JSON, and obeys `NO_COLOR`. `progress_line.py`
draws the progress bar of any command.

`entity` prints its own results in `cli/entity/`, and `store` and `cookie` in
`cli/commands/`.
"""
