"""The store's side of durable tasks: the formats of their rows."""
