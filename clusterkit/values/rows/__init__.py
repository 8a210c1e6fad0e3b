"""The typed state of a durable entity, and its row of JSON in the store.

Each annotation gets a *schema*, or is refused. A schema checks each value as it writes
it, so what is written is read back equal. Entries of logs and results of steps use the
same schemas.

A load migrates an older version in memory only, so a rollback still reads the row. It
refuses a newer version. It also refuses an object that both has an unknown field and
lacks a declared one: after a rename, the default would replace the stored value.
"""
