"""`create_cluster`, and the `ClusterNode` that it builds from the layers below.

`create_cluster` first checks the options, without binding, locking or writing anything. So
`cluster-cli config check` can run the same checks. Then `create_cluster` builds the parts
and starts them in order. The methods of the node delegate to those parts.

All tasks of a node run inside the block of `create_cluster`, and none outlives it.
`shutdown.py` explains how a node shuts down.
"""
