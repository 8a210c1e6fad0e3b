"""Reads and imports the logs of durable entities, without their turns.

`read.py` serves `ActorRef.read`; the bounds of its `limit` are in `actors/logs.py`.
`pages.py` serves `entity export`, `check` and `rewrite`. `import_.py` serves
`entity import`, and says how long the entries of an interrupted one stay.
"""
