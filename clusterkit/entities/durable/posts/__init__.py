"""Posts: messages that one commit writes into the store, and another one deletes.

The sender's commit writes a post into the rows of its receiver (`sending.py`,
`statements.py`), so there is no outbox and no relay. The store numbers the posts. An
entity has only one commit under way, so the posts of one sender have rising numbers.

`post_poller.py` polls for the receivers that have due posts, and wakes them. It also has
the backlog at which a receiver refuses posts. `scan.py` has its queries, and the age at
which a post is late. `sql_poller.py` polls for the posts that applications insert
themselves, and `sql_cursor.py` keeps its position.

`inbox.py` chooses the next posts of one receiver. `reads.py` has its queries and page
sizes, and `read_ahead.py` the start of the next page. `delivery.py` runs a post as a
turn, stores its error, and sets it aside. `retries.py` has the number of tries, and the
failures that use none. The pause between tries is in `entities/retry_pause.py`.

A handler may kill its process, and then nothing could count the failure. So if a post
has failed before, or may have killed a host, its try is committed as failed before it
runs.

`interrupted.py` first repeats a post that was cut off inside `ExactlyOnce`. `post.py` has
a row's format. `repairs.py` has the SQL that lists, retries and drops posts for
operators.
"""
