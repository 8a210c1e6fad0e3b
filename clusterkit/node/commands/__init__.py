"""Commands of operators: the command table, and the server that carries them out.

The server is an actor with a handler for each command. A handler returns data, which is
what `--json` prints; the command line makes text of it. The other parts of the node do
the work.

Only tools may send commands, and the handshake has established which peers are tools. Each
command passes the node's guards. A list of stored rows comes in bounded pages.
"""
