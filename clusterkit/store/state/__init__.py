"""The rows of `ck_state`: how they are loaded and saved in batches.

`rows.py` collects the requests in the queues of `batch.py`. `load_query.py` and
`compare_and_set.py` have their SQL, to which a feature adds its own with `statements.py`.
`history_rows.py` and `host_rows.py` are the formats of rows that clusterkit keeps for itself.
"""
