"""The typed state of a durable entity, and its row of JSON in the store.

`row.py` encodes a state, migrates its version, and bounds its size. `entry.py` does so
for an entry of a log. `result.py` encodes and bounds a step's result, and `condition.py`
the value of a condition without an annotation. `json_text.py` makes the bytes. `index.py`
is `Index`, with its bounds and its sort order.

`builder.py` chooses a schema (`schema.py`) for each annotation: `leaves.py` for numbers,
text and enums, `times.py` for dates, `containers.py` for lists and maps, `unions.py` for
alternatives, and `converted.py` for what pydantic or `register` converts. `objects.py`
has classes with fields, and the rules for added, removed and renamed ones; `flags.py`
marks their members.

`rename_detector.py` finds renamed fields in stored arguments and answers, and
`secrets.py` the secret fields of a state.
"""
