"""Moves durable tasks from a host that has ended to the next one.

The record of a durable task is a row in the store. The owner of its key finds that row and
starts the entity, which resumes the task in the turn of `init`.

- A record has no lease, so a running task costs the store nothing. In a partition, two hosts
  may run it; the entity's revision lets only one of two rival commits succeed.
- An orderly shutdown gives the open attempts back, so a deploy uses none up.
- A record whose task the class lacks is logged and kept, until a request ends it.
"""
