"""Reminders of entities: kept in the store, claimed by any host, and run at the owner.

The store cannot tell who owns a key, so any host claims a due reminder and calls its
entity. The claim is no lock: the entity reads the reminder again in its turn, so a second call
does nothing. The first claim of a due time also fixes `Reminder.missed`; see `schedule`.

A due time stays in the store until the *hook*, `handle_reminder`, has returned and its changes
are saved. So no failure loses a reminder. All times are those of the store's clock.
"""
