"""The store's side of logs: their rows, and the removal of hidden entries.

`rows.py` appends, trims and reads, and bounds the bytes of a page. `cleaner.py` removes
hidden entries in the background, and sweeps for lost anchors. `anchors.py` has their
format; they reveal a deletion that has left a log behind. `view.py` is the SQL view
`ck_entity_log`, and `view_upgrade.py` replaces an older one.

The size of an entry is bounded in `wire/state/entry.py`, and the entries of a page in
`actors/logs.py`.
"""
