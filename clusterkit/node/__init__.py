"""`create_cluster`, and the `ClusterNode` that it builds from the layers below.

**Start.** `creation.py` has the signature and defaults of `create_cluster`. `options.py`
checks single options, and decides the default of `on_exit`. `placeholders.py` fills in
`{host}`, `{pid}` and `{random}`, and `startup_plan.py` combines the options.
`assembly.py` opens the store, starts the parts in order, logs `still_offline`, and waits
for the store's last writes at the end. `service_assembly.py` builds the parts above the
ring.

**Methods.** `node.py` is `ClusterNode`, with `start`, `stop`, `owner`, `is_ready`,
`statistics` and `shutdown`. It inherits references, calls, `multi_call`, `abcast` and
`ping` from `messaging.py`; `find`, `keys` and `erase` from `search_methods.py`; and
`lock`, `semaphore` and `once` from `lock_and_job_methods.py`. The defaults of a lock are
in `locks/grant.py`. `multi_call.py` has `Answer`, and `node_statistics.py` declares the
counters. `node_actor.py` answers other nodes. `client_server.py` sends members, events
and channels to clients.

**Health.** `watchdog.py` measures the loop's lag, and logs `loop_held` with its cause and
remedy. For that, `interpreter_load.py` times collections and threads; it also has the
shorter switch interval. `offline_file.py` is the `.status` file, which keeps a node
offline over restarts.

**End.** `shutdown.py` has the signals of `serve_forever`, the order of the steps and
their shares of time; it logs `draining` and `not_left`. `early_signals.py` holds signals
during the start, says how soon a second signal counts, and whether SIGHUP means a closed
terminal. `grace.py` waits for tasks and logs `waiting_for_tasks`. `exception_groups.py`
unwraps the error.
"""
