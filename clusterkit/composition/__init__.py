"""Composes a node from the core and its optional parts: store, locks, jobs and entities.

The core is `client/` and the packages below it. It runs actors, links and the ring. The
optional parts are this package, `inspection/`, `feeds/`, `sagas/`, `durable/`, `entities/`,
`locks/` and `store/`.

The core calls the interface in `node/optional_parts.py`. `parts.py` implements it: it builds
the parts, and hands each the others that it needs. So a node whose arguments name no store
and no entities starts without them.
"""
