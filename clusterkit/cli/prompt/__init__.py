"""Commands line by line: at the interactive prompt, or from a pipe.

`repl.py` is the loop at a terminal, with the prompt's text (`foo> `) and its signals.
`pipe.py` reads a script from standard input, and decides its exit status.
`interpreter.py` runs one line for both. `persistent_connection.py` redials, and says
"connected to" and "disconnected from". `line_editor.py` sets up prompt_toolkit.
`history.py` decides which lines are kept, and finds the folder below `XDG_STATE_HOME`.

`completion.py` chooses what Tab offers. `known_names.py` refreshes the names of nodes and
actors for that, and `cli/entity/stored_names.py` fetches stored keys.
"""
