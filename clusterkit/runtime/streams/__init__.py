"""The two ends of a stream, and the transport between them."""
