"""Requests that inspect or repair an actor or a kind, without going through its mailbox.

The commands `show` and `entity`, and the methods `find`, `keys` and `erase`, send a
request to the actor `_node` of a host. `sender.py` chooses that host. There `receiver.py`
runs one of the operations (`operations.py`) inside incoming middleware, on behalf of the
tool or client that has asked.

`sender.py` also has a request's timeout, and `operations.py` says which ones a client may
send. `request.py` is an operation's argument: it asks middleware about each key, and logs
who has made a change (`requester.py`). `known_kind.py` refuses a misspelt kind.

**Show.** `show.py` collects the report of an actor, with the last entries of its logs,
and bounds its waits for a turn and for the store. `activity.py` adds handlers, mailbox
and timers, and has the most rows of every list. `stacks.py` says where code waits.
`failed_posts.py` lists those for `show` and the dashboard, and `backlog.py` the
dashboard's other unfinished work.

**Find.** `search.py` is the caller's side of `find` and `keys`; their defaults are in
`node/search_methods.py`. `query.py` checks the conditions and the largest `limit`, and
names a missing index. `search_operations.py` is the host's side, also of `entity list`,
and refuses a row that lacks an indexed field. `cursor.py` encodes the position.
`operator_search.py` serves `entity find`, whose syntax is in `query_text.py`.

**Repair.** `stored_state.py` masks and restores the secrets for `entity show` and `edit`.
`rows.py` writes the row for `edit`, `import` and `rewrite`, and has their refusals and
log events. `field_changes.py` finds unknown and reset fields. `exclusion.py` keeps the
entity from starting meanwhile, and gives up on a busy one. `ending.py` is `entity end`,
with its grace, and `deletion.py` is `erase` and `entity delete`. `export_pages.py` reads
a whole kind for `entity export`, `check` and `rewrite`.
"""
