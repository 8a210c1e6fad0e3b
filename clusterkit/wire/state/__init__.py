"""The typed state of a durable entity, and its row of JSON in the store.

`row.py` encodes a state, makes the initial one, migrates an older version, refuses a
newer one, and bounds the size (the depth is in `wire/validation.py`). `entry.py` does so
for a log's entry. `result.py` encodes and bounds a step's result, and asks for its return
annotation. `condition.py` stores the value of a condition without one. `json_text.py`
escapes what databases refuse, such as NUL. `index.py` checks `index=`: the number and
types of fields, the width of a text, and the sort order.

`builder.py` chooses a schema for each annotation, or refuses it, as a `defaultdict`.
`schema.py` is their base, and words the path and the value in an error. `leaves.py` has
numbers, text, bytes and enums, `times.py` dates and durations, `containers.py` lists,
maps and `Any`, `unions.py` alternatives and `$class`, and `converted.py` what pydantic or
`register` converts. `objects.py` has classes with fields, and the rules for added,
removed and renamed ones. `flags.py` marks the unset fields of a model. `replacements.py`
says which new object gets the unknown fields of an old one.

`rename_detector.py` applies the rule for renames to stored arguments and answers.
`secrets.py` finds the secret fields of a state.
"""
