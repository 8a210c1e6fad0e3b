"""Reads the rows of one kind a page at a time, by key or by an index, and builds indexes."""
