"""The two ends of a stream, and the transport between them.

`end.py` sends and receives for either side, raises `StreamTimeout`, and lets a slow
reader give signs of life. `server.py` adds the handler's side, and shrinks the windows of
a peer with many streams. The caller's side is `runtime/send/streams.py`. `transport.py`
joins the two. The credit and the size of a piece are in `wire/stream_flow_control.py`.
"""
