"""`create_cluster`, and the `ClusterNode` that it builds from the layers below.

A start first checks the options, and binds, locks and writes nothing for that. So
`cluster-cli config check` comes to the same result. Then it builds the parts and starts
them in order. The methods of the node delegate to those parts.

All tasks of a node run inside the block of `create_cluster`, and none outlives it.
`shutdown.py` explains how a node ends.
"""
