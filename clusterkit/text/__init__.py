"""Text as people type and read it.

**In.** `lines.py` has the encodings and line ends of every text file, and how many
mistakes a message names. `json_lines.py` finds the objects of an import, and bounds their
size. `quotes.py` trims quotes and spaces from a pasted value, and `paths.py` expands `~`
and `$HOME`. `spelling.py` finds the name for "did you mean", and `syntax_hints.py`
explains broken JSON or TOML.

**Out.** `units.py` formats counts, sizes and durations, for commands and the dashboard.
`tasks.py` lists the states of tasks and steps, and picks the step that a list shows.
`passwords.py` has the mask for all secrets, and finds passwords in URLs and connection
strings. `escapes.py` escapes control characters, and puts a margin before further lines.
`tracebacks.py` cuts and escapes a traceback for the log.
"""
