"""The dashboard at `/ui`: a live picture of the whole cluster.

The figures come from `node/overview/`. The node renders each picture once for all open
pages, and tells them of it. A page then fetches the picture and applies the differences,
so one that stops reading blocks nothing.

What only operators may see is removed before rows are filtered or rendered, so no
template can leak it. An action needs the operators' secret in a header, so other sites
cannot forge one.
"""
