"""`cluster-cli demo`: a tour of a small cluster, in the terminal or a browser."""
