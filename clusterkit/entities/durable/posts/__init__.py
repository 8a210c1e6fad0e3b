"""Posts: messages that one commit writes into the store, and another one deletes.

The sender's commit writes a post into the rows of its receiver (`sending`, `parts`), so
there is no outbox and no relay. The store numbers the posts. An entity has only one
commit under way, so the numbers of one sender rise.

`office` wakes the receivers that `scan` finds, `inbox` reads their posts, and `delivery`
runs each as a turn. If a post has failed before or may have ended a host, its try is
committed as failed first.
"""
