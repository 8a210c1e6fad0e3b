"""What runs the actors of one node, and carries their messages."""
