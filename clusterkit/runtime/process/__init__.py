"""One running actor: its mailbox, message loop, crashes and restarts."""
