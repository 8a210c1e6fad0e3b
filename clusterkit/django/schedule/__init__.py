"""The option `schedule`: enqueues the task of each entry at its times."""
