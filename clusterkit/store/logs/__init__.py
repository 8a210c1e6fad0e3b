"""The store's side of logs: their rows, and the removal of hidden entries.

A log's *head* names the first and the last entry that can be read. A trim or a deletion
changes only heads, so its cost does not depend on the log's length. Any node removes the
hidden entries later, in small transactions that lock no row which a commit needs.
"""
