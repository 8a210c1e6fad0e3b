"""Commands of operators: the command table, and the server that carries them out.

`table` declares each command's arguments and help. `specs.list_options` has those of `tasks`,
`limits`, `posts`, `reminders`, `jobs` and `locks`; the modules with these names run them.
"""
