"""The dashboard at `/ui`: a live picture of the whole cluster.

`stream.py` tells each open page that `timeline.py` has a new snapshot. The page then
fetches the picture from `routes.py`, and `static/morph.js` applies the differences.
`renderer.py` makes each picture once for all pages, from a snapshot that `redaction.py`
has cleaned unless the viewer is an operator. `kind_page.py` asks the hosts for what the
page of a kind adds.

`choices.py` reads the viewer's sorting and filters, and `tables.py` picks the rows. The
columns are in `templates/`, one file for each section. `notation.py` formats their
numbers and colours, and `ring_chart.py` lays out the ring.
"""
