"""What users write and hold: `GenServer`, `Entity`, handlers, references, streams.

This package declares actors; `runtime` and the layers above it run them. It checks what
it can when a class is defined, so a mistake shows at import.

An actor handles one message at a time, unless a handler is marked as concurrent. Only
handlers can be reached from outside. Each is a descriptor: on the class it names a
message, with its types, and on an instance it is an ordinary method.
"""
