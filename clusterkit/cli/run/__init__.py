"""`cluster-cli run`: a node in the foreground.

It imports the user's classes, opens their factories, and starts a node from the settings.
`config check` takes the same steps, but binds, locks and writes nothing.

With `--workers` or `--reload`, a supervisor runs each node in a process of its own. The
supervisor is no node, and imports none of the user's code. A worker ends when its
supervisor dies.
"""
