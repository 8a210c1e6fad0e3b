"""Posts: messages that one commit writes into the store, and another one deletes.

The sender's commit writes a post into the rows of its receiver, so there is no outbox and
no relay. The receiver's turn deletes it, in one commit with the handler's changes. So a
post takes effect once.

The store numbers the posts. An entity has only one commit under way, so the posts of one
sender have rising numbers. A wake-up follows the commit; it may be lost, so each host
also polls.

A handler may kill its process, and then nothing could count the failure. So if a post has
failed before, or may have killed a host, its try is committed as failed before it runs.
"""
