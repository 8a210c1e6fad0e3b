"""The tables of a store: their definitions, their creation, and their checks.

`schema.py` and `sql_views.py` define them, and `migrations.py` has their later changes.
`preparation.py` creates and checks them when a node needs them. `check.py` tries that out
for an operator.
"""
