"""Reads and imports the logs of durable entities, without their turns.

Entries travel in pages, as they are stored, so a host need not know their classes. An
import stages its entries first, and one commit then shows them together with the state.
So an interrupted import changes no log.
"""
