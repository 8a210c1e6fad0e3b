"""The store's side of logs: their rows, and the removal of hidden entries."""
