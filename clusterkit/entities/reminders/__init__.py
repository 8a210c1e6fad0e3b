"""Reminders of entities: kept in the store, claimed by any host, run at the owner."""
