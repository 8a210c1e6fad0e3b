"""Reads and imports the logs of durable entities, without their turns.

`read` serves `ActorRef.read`, `pages` the commands `entity export`, `check` and `rewrite`, and
`import_` the command `entity import`.
"""
