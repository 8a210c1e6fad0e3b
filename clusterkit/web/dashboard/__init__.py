"""The dashboard at `/ui`: a live picture of the whole cluster.

`stream.py` tells each open page of a new snapshot, and limits the number of pages.
`timeline.py` adds news of members between two snapshots; a task's timeline is in
`tasks/`. The page then fetches the picture from `routes.py`, which also has the security
headers and takes the operators' actions. `renderer.py` makes each picture once for all
pages, bounds the time for that, and keeps the trends of the small charts. `redaction.py`
removes what only operators may see. `kind_page.py` asks the hosts for a page of keys, an
entity and the backlog.

`choices.py` reads the viewer's sorting and filters, and `tables.py` filters and orders
the rows. The columns, and how many rows are shown, are in `templates/`, one file for each
section. `notation.py` gives each state its colour, and formats times and JSON.
`ring_chart.py` lays out the ring, and `link_matrix.py` the links. The figures and their
interval come from `node/overview/`.

In the browser, `static/feed.js` listens or polls, `static/page.js` says how current the
picture is, `static/morph.js` applies the differences, and `static/operator.js` has the
secret and the buttons.
"""
