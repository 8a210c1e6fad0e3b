"""Posts: messages that one commit writes into the store, and another one deletes.

The sender's commit writes a post into the rows of its receiver (`sending`,
`statements`), so there is no outbox and no relay. The store numbers the posts. An
entity has only one commit under way, so the posts of one sender have rising numbers.

`post_poller` finds the receivers that have due posts, with the queries of `scan`, and
wakes them. `sql_poller` does so for the posts that applications insert themselves.
`inbox` reads the posts of one receiver, and `delivery` runs each as a turn.

A handler may kill its process, and then nothing could count the failure. So if a post
has failed before, or may have killed a host, its try is committed as failed before it
runs.

`post` has a row's format and the number of tries. `reads` has the queries of an inbox, with
their page sizes. `repairs` lists, retries and drops posts for operators.
"""
