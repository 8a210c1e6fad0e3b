"""Runs the tasks of any actor. `entities.durable.tasks` adds what is stored."""
