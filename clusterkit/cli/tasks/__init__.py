"""The forms of `tasks` that take several requests: groups, and changes of many tasks.

`dispatch.py` chooses the form, and whether a few tasks are listed below their groups.
`pages.py` reads the pages. `bulk_change.py` retries or cancels many tasks: it asks
first, waits for a silent host, and reports what is left.

The options are in `node/commands/specs/listings.py`, the columns in `cli/output/tasks.py`,
and the progress bar in `cli/output/progress_line.py`. `inspection/tasks/groups.py`
decides what forms a group, and how many tasks are counted.
"""
