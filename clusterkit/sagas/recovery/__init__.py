"""Moves durable tasks from a host that has stopped or died to the next host.

The record of a durable task is a row in the store. The host that owns the entity's key
finds that row and starts the entity. The entity resumes the task in the transaction that
runs `init`.

- A record has no lease to renew, so a running task puts no load on the store. In a network
  partition, two hosts may run the same task. If both commit, the check of the entity's
  revision lets only one commit succeed.
- An orderly shutdown refunds the attempts that are running, so a deploy uses up no attempt.
- If the entity's class does not define a record's task, the record is logged and kept until
  somebody cancels it or deletes the entity.
"""
