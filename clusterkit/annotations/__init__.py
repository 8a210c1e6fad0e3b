"""Reads the annotations of an application, so that all of clusterkit sees the same types.

`evaluation.py` turns text into types. `forms.py` tells what a type stands for, `fields.py` lists
the fields of a class, and `search.py` finds the classes inside a type.
"""

from typing import Final

MISSING: Final = object()
"""Stands for an absent value, where None is a valid one."""
