"""Posts: durable messages. The sender's commit stores a post, and the receiver's deletes it.

The sender's commit writes a post directly into the rows of its receiver, so there is no
outbox and no relay. The receiver's turn deletes the post, in one commit with the handler's
changes. So a post takes effect once.

The store numbers the posts. An entity has only one commit in flight, so the posts of one
sender have rising numbers. After the commit, the sender's host wakes the receiver. That
wake-up may be lost, so each host also polls the store.

A handler may crash its process, and then no code is left to record the failure. So if a
post has failed before, or may have crashed a host, its try is committed as failed before
the handler runs.
"""
