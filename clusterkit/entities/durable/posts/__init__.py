"""Posts: messages that one commit writes into the store, and another one deletes."""
