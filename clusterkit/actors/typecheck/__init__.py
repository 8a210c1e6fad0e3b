"""Checks of a message's arguments against the annotations of its handler.

`handlers.py` wraps a handler in the check, and `arguments.py` finds the argument that
does not fit. `annotations.py` chooses a test for each annotation, and `values.py` has
these tests. `from_json.py` builds declared classes from an operator's JSON.
"""
