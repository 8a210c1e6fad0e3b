"""Reads and imports the logs of durable entities, without their turns.

`read.py` serves `ActorRef.read`, `pages.py` the commands `entity export`, `check` and
`rewrite`, and `import_.py` the command `entity import`.
"""
