"""Entities: starts them at the owners of their keys, moves them, and ends them."""
