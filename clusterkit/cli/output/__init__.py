"""Results, errors and help as text for people, or as JSON.

`render` chooses the text for a command's result, and `printer` writes it. `tasks`, `limits`
and `paging` have the columns of their lists, and `tables` fits them to the terminal.
`progress_line` draws progress bars.
"""
