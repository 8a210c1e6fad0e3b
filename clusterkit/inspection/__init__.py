"""Requests that inspect or repair an actor or a kind, without going through its mailbox.

The commands `show` and `entity`, and the methods `find`, `keys` and `erase`, send a
request to the actor `_node` of a host. `sender.py` chooses that host. There `receiver.py`
runs one of the operations (`operations.py`) inside incoming middleware, on behalf of the
tool or client that has asked.

`request.py` is an operation's argument, and checks what its requester (`requester.py`)
may see. `known_kind.py` refuses a misspelt kind.

**Show.** `show.py` collects the report of an actor. `activity.py` adds its handlers,
mailbox and timers, and `stacks.py` where its code waits. `stored_state.py` shows and
edits a state without its secrets. `backlog.py` and `failed_posts.py` list unfinished
work.

**Find.** `search.py` is the caller's side of `find` and `keys`, and
`search_operations.py` the host's. `query.py` checks the conditions and the size of a
page, and `cursor.py` encodes the position. `operator_search.py` serves `entity find`,
whose syntax is in `query_text.py`.

**Repair.** `exclusion.py` keeps an entity from starting meanwhile. `rows.py` replaces its
row, and `field_changes.py` finds the side effects of that. `ending.py` stops the entity,
and `deletion.py` erases it. `export_pages.py` reads a whole kind for `entity export`,
`check` and `rewrite`.
"""
