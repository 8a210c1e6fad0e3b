"""Values as operators see them: cut to a size, and without secrets.

`values.py` has the size, depth and items to which `show` cuts a value, and the text of
each type. It masks the fields that `wire/values/class_fields.py` calls secret.
`objects.py` reads attributes without running their code. `stored.py` masks a whole stored
state, and after an edit restores the secrets or refuses a misplaced mask. `arguments.py`
finds secrets that were sent as plain data. Passwords inside text are found by
`text/passwords.py`.
"""
