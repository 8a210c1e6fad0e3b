"""The store's side of logs: their rows, and the removal of hidden entries.

A log's *head* is the row that names the first and the last entry that can be read. A trim
or a deletion changes only heads, so its cost does not depend on the log's length. The
entries outside the head's range are then *hidden*. Any node removes them later, in small
transactions that lock no row which a commit needs.
"""
