"""Commands of operators: the command table, and the server that carries them out."""
