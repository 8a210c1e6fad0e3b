"""The typed state of a durable entity, and its row of JSON in the store."""
