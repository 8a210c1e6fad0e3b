"""Runs middleware around the messages that it samples."""
