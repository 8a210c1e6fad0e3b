"""Carries out one command, in this process or with the help of a node."""
