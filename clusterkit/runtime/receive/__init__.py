"""The way in: records from other nodes, to mailboxes and waiting callers."""
