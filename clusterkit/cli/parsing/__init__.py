"""From a command line or a typed line to a `Request`."""
