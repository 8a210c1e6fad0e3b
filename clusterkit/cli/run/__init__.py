"""`cluster-cli run`: a node in the foreground."""
