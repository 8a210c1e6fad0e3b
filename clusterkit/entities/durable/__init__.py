"""Durable entities at their host: turns, commits, answers and posts."""
