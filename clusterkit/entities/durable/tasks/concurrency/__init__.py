"""Makes concurrent steps end in the same way at each start of their task."""
