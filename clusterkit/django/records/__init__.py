"""The table of records as a queue: its SQL, its notices, and what Django reads from it."""
