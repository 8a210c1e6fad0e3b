"""Shortcuts for the usual messages.

A shortcut may decline a message, which then takes the general path. It never refuses or
drops one, and raises no error. `clusterkit.shortcuts` has the names.

The shortcuts that send are off on a node whose middleware has an outgoing side. Those
that run a handler decline a message that has keyword arguments, that middleware has to
see, or that is for a durable entity.

Each shortcut's docstring says how much it saves. With these shortcuts and the shortcut
`sleep` off, a call within a node takes 10 times as long, and a cast 8 times. Between nodes a
call takes 1.6 to 1.9 times as long (`tests/bench/pairs.py`, on two idle cores).
"""
