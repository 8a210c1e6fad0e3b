"""A small shop. `app.py` says how to run it."""
