"""Checks of a message's arguments against the annotations of its handler.

`handlers.py` wraps a handler in the check, for `check_arguments`. `arguments.py` names
the argument that does not fit, and says which crashes are the caller's fault.
`annotations.py` says which types stand for each other, and how deep the check goes.
`values.py` has its tests.

`from_json.py` converts what an operator types for `call` or `cast` to the declared types:
booleans, numbers, bytes, enums and classes. It words the refusals, too.
"""
