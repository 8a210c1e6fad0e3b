"""`cluster-cli run`: a node in the foreground.

`dispatch.py` chooses between one node and several. `foreground.py` runs a node:
`settings.py` finds its file and state folder, `actors.py` imports its classes,
`factories.py` opens their factories, and `http.py` serves its probes. `garbage.py` tunes
the collector. `log_lines.py` formats the log, and `log_writer.py` queues it. `check.py`
is the dry run for `config check`.

With `--workers`, `supervisor.py` starts the processes, and restarts those that die or
fall silent. `worker.py` sends their heartbeats, and `worker_settings.py` gives each its
name and ports. With `--reload`, `watcher.py` chooses the files, and `reloader.py`
restarts.

The options of `run` and their defaults come from `settings/table.py`.
"""
