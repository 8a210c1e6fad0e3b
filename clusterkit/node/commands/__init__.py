"""Commands of operators: the command table, and the server that carries them out.

`specs/` declares each command's arguments, defaults and help, and `cli/output/` has its
columns. The modules here collect its data, which is what `--json` prints.

`dispatcher.py` authorises, checks and logs each command. `server.py` has a handler for
each. It takes the rows of `members`, `state`, `links` and `actors` from `rows.py`, the
shares of `ring` from `ring_shares.py`, and `cookies` from `member_cookies.py`.
`arguments.py` converts the JSON of `call`, and `json_values.py` its reply.
`other_nodes.py` asks the members. `bench.py` measures against the actor in
`bench_target.py`.

`tasks.py`, `limits.py`, `posts.py`, `reminders.py`, `jobs.py` and `locks.py` run the
commands of these names. `paging.py` has their `--limit` and `--after`, with the default
size of a page. `admission.py` lets middleware hide rows.

`entity.py` runs the command `entity` on stored rows, and `entity_bulk.py` its exports and
imports. `entities.py` lists the running entities, which each node reports through
`entity_queries.py`.
"""
