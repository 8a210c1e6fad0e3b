"""`cluster-cli`: one-shot commands, a prompt, and a node in the foreground.

The command line parses and prints. It connects to a node as a *tool*, which proves the
cookie and is no member. That node carries out most commands, and `node/commands/`
declares those.

Every expected error ends as a message and an exit status, without a traceback. A one-shot
command must start fast, so what only the prompt or a node needs is imported late.
"""
