"""`create_cluster`, and the `ClusterNode` that it builds from the layers below."""
