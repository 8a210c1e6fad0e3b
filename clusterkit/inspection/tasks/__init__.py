"""Lists, groups and repairs durable tasks, and reads their results."""
