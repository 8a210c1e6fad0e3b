"""`cluster-cli run`: a node in the foreground.

`dispatch.py` chooses between one node and several. `foreground.py` runs a node, prints
`ready` and `stopped`, and explains a port or name that is in use. `settings.py` has the
default state file, and warns of an unread `clusterkit.toml`. `actors.py` imports actors,
entities and middleware, and explains their mistakes. `factories.py` opens and closes
factories, and logs slow ones. `http.py` starts the server for `--http`, whose pages are
in `web/`. `garbage.py` tunes the collector. `check.py` is the dry run for `config check`,
with its warnings.

`log_lines.py` sets the log's level and formats its text; JSON comes from
`clusterkit/json_logs.py`. `log_writer.py` queues the lines, and drops them if nobody
reads.

With `--workers`, `supervisor.py` starts the processes, kills those that hang, restarts
them after a pause, and logs all that. `worker.py` sends the heartbeats, and ends a worker
whose supervisor has died. `worker_settings.py` gives each its name, ports and state file.
With `--reload`, `watcher.py` chooses and watches the files; `reloader.py` restarts, and
provides the temporary store.

The options of `run`, their defaults and the most workers come from `settings/table.py`. A
node's signals are handled in `node/shutdown.py`.
"""
