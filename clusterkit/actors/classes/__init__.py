"""Reads and checks the class statement of an actor: keywords, attributes, type arguments."""
