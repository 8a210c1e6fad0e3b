"""Values that another release of their class has written: renames, versions, unknown fields.

The second table in `values/__init__.py` says which module looks after which place.
"""
