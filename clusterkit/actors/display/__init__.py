"""Values as operators see them: cut to a size, and without secrets.

`values.py` cuts and masks any value for `show`, and `objects.py` reads its attributes
without running its code. `stored.py` masks a whole stored state, and restores the secrets
after an edit. Passwords inside text are found by `text/passwords.py`.
"""
