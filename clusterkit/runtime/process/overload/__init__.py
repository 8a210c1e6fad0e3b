"""What happens when an actor gets more messages than it can handle.

At a full mailbox, senders wait (`backpressure.py`, `room_waits.py`, `sender_line.py`). Calls
whose answers would come too late are refused (`shedding.py`, `patience.py`).
"""
