"""Tasks that wait: their conditions and timers, and parking in the store."""
