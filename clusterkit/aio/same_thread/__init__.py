"""Lets a node on trio share its thread with an asyncio loop.

Either the loop drives trio (`guest.py`, `driver.py`), or trio drives the loop
(`inner_loop.py`). `loop_binding.py` ties the node to the loop, and `bridge.py` passes the
requests of asyncio tasks to the node.
"""
