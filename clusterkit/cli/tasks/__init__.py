"""The forms of `tasks` that take several requests: groups, and changes of many tasks.

`dispatch` chooses the form. `listing` reads the pages, and `bulk_change` retries or cancels.
`cli.output.tasks` has the text, and `cli.output.progress_line` the progress bar.
"""
