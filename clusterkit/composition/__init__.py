"""Attaches the optional parts to a node: its store, its locks and jobs, and its entities.

The core is `node/` and the packages below it. It runs actors, links and the ring, and
imports nothing from here, nor from `inspection/`, `feeds/`, `entities/`, `locks/` and
`store/`. It calls the interface in `node/optional_parts.py`, which `parts.py` implements.
So a node whose arguments name no store and no entities loads none of these packages.
"""
