"""Shortcuts for the usual messages."""
