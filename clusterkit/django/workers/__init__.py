"""The worker processes of a host, and the context in which a worker's tasks begin."""
