"""Commands of operators: the command table, and the server that carries them out.

`specs/` declares each command's arguments, defaults and help, and `cli/output/` has its
columns. The modules here collect its data, which is what `--json` prints.

`dispatcher.py` admits only tools, shows commands to guards, and logs `command`.
`server.py` has a handler for each command, and itself carries out `watch`, `leave` and
the other commands of the ring. It takes the rows of `members`, `state`, `links`, `actors`
and `tree`, with their bounds, from `rows.py`, the shares of `ring` from `ring_shares.py`,
and `cookies` and `reload --all` from `member_cookies.py`. `other_nodes.py` says how long
other members get to answer. The data of `show` comes from `inspection/`, that of `top`
and `trace` from `node/overview/`.

For `call` and `cast`, `arguments.py` has the actor's node convert the JSON, by the rules
of `actors/typecheck/from_json.py`. `json_values.py` turns replies and events into JSON.
`bench.py` has the parts, payloads, quantiles and default duration of a bench;
`bench_target.py` has the actor that it measures, and the longest duration.

`tasks.py`, `limits.py`, `posts.py`, `reminders.py`, `jobs.py` and `locks.py` run the
commands of these names, and refuse options that do not fit. Changes of posts, reminders
and jobs are logged there too, as `post_dropped` or `job_reset`. `paging.py` has `--limit`
and `--after`, with the default and largest page, also for `entity list`. `admission.py`
lets middleware hide rows.

`entity.py` passes the command `entity` on to `inspection/`, and `entity_bulk.py` its
exports, imports and rewrites. `entities.py` lists the running entities, which each node
reports through `entity_queries.py`.
"""
