"""Text as people type and read it.

**In.** `lines.py` decodes a file, and `json_lines.py` reads its objects. `quotes.py`
trims a pasted value, and `paths.py` expands a path. `spelling.py` suggests a name, and
`syntax_hints.py` explains broken JSON or TOML.

**Out.** `units.py` formats counts, sizes and durations. `tasks.py` has the words for the
states of tasks and steps. `passwords.py` masks passwords, `escapes.py` control
characters, and `tracebacks.py` shortens and escapes a traceback.
"""
