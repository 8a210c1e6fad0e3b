"""Commands that keep showing a cluster: `top`, `actors --watch` and `trace`.

`execution.py` chooses between a screen and plain lines. `pollers.py` fetches the data,
and paces `actors --watch`. `page.py` has the title, the lines about the store, the
columns, and the order in which a narrow screen drops them. `board.py` has the keys, the
bottom line, the sorting and the filter. `grid.py` fits the widths, `cells.py` cuts text,
and `screen.py` drives the terminal and handles signals. `trace.py` polls for an actor's
messages and formats each line.

The node decides how often `top` updates, and what a trace records; see `node/overview/`.
"""
