"""Commands line by line: at the interactive prompt, or from a pipe."""
