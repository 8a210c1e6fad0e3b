"""Commands line by line: at the interactive prompt, or from a pipe.

`repl.py` reads from a terminal, and `pipe.py` from standard input. `interpreter.py` runs
each line, and `persistent_connection.py` redials. `line_editor.py` draws the prompt, and
`history.py` decides which lines are kept, and where. `completion.py` chooses what Tab
offers, and `known_names.py` refreshes the names for that.
"""
