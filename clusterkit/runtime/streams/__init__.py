"""The two ends of a stream, and the transport between them.

Both ends work alike, on one node or on two. An end sends only while it has credit, which
the other grants as its program reads. What arrives is accepted at once. So a slow reader
holds back its own sender, and no other stream on the link.
"""
