"""The whole cluster at a glance, for `/ui`, `cluster-cli top` and `trace`."""
