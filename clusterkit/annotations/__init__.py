"""Reads the annotations of an application, so that all of clusterkit sees the same types.

`evaluation.py` turns text into types. `forms.py` tells what a type stands for, `fields.py` lists
the fields of a class, and `search.py` finds the classes inside a type.

A type variable or an imported name has the meaning that a type checker gives it. Release 0.12.0
read only what Python itself evaluates. Its sagas depend on that reading, and `entity check`
compares it between releases. So `imported` and `inherited` are steps of their own, and the
option `runtime_only` leaves out the rest.
"""

from typing import Final

MISSING: Final = object()
"""Stands for an absent value, where None is a valid one."""
