"""The forms of `tasks` that take several requests: groups, and changes of many tasks.

`dispatch.py` chooses the form. `listing.py` reads the pages, and `bulk_change.py` retries
or cancels. The options are in `node/commands/specs/tasks.py`, the columns in
`cli/output/tasks.py`, and the progress bar in `cli/output/progress_line.py`.
"""
