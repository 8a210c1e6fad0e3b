"""The engine for a SQLite file, and its clock for leases."""
