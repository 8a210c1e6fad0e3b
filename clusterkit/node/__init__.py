"""`create_cluster`, and the `ClusterNode` that it builds from the layers below.

**Start.** `creation.py` has the signature and defaults of `create_cluster`. `options.py`
checks single options, `placeholders.py` fills in the name, and `startup_plan.py` combines
them. `assembly.py` starts the parts in order, and `service_assembly.py` those above the
ring. `early_signals.py` holds signals meanwhile.

**Methods.** `node.py` is `ClusterNode`. It inherits calls and references from
`messaging.py`, `find` and `erase` from `search_methods.py`, and `lock` and `once` from
`lock_and_job_methods.py`. `multi_call.py` asks several nodes, and `node_statistics.py`
has the counters. `node_actor.py` answers other nodes, and `client_server.py` clients.

**Health.** `watchdog.py` logs a blocked loop, and `interpreter_load.py` tells whether
collections or threads are the cause. `offline_file.py` keeps a node offline over
restarts.

**End.** `shutdown.py` has the signals, the order of the steps and their shares of time.
`grace.py` waits for tasks, and `exception_groups.py` unwraps the error.
"""
