"""The forms of `tasks` that take several requests: groups, and changes of many tasks."""
