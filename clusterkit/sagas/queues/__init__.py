"""The queue of a saga with `queue=True`, which the code calls its *line*.

`lines.py` keeps the waiting runs in the store, and `line_count.py` counts them for a metric.
Sagas can await children in each other's lines. `line_cycles.py` finds such a circle in what
`wait_graph.py` reads with `wait_statements.py`, and `deadlocks.py` ends it.
"""
