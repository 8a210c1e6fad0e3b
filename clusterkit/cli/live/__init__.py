"""Commands that keep showing a cluster: `top`, `actors --watch` and `trace`.

`execution.py` chooses between a screen and plain lines, and `pollers.py` fetches the
data. `page.py` has the title and the columns. `board.py` has the keys, the sorting and
the filter. `grid.py` drops columns that do not fit, `cells.py` cuts text, and `screen.py`
drives the terminal. `trace.py` prints an actor's messages.
"""
