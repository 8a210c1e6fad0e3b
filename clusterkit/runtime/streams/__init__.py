"""The two ends of a stream, and the transport between them.

`end.py` sends and receives for either side. `server.py` adds the handler's side with its
idle timeout; the caller's is `runtime/send/streams.py`. `transport.py` joins the two. The
credit is counted in `wire/stream_flow_control.py`.
"""
