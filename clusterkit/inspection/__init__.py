"""Requests that inspect or repair an actor or a kind, without going through its mailbox.

The commands `show` and `entity`, and the methods `find`, `keys` and `erase`, send a request
to the actor `_node` of a host. `sender` chooses that host. There `receiver` runs one of the
`operations` inside incoming middleware, on behalf of the tool or client that has asked.

`exclusion` keeps an entity from starting during a repair. `rows` replaces its row,
`ending` stops it, and `deletion` erases it.
"""
