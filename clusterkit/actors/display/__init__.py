"""Values as operators see them: cut to a size, and without secrets.

A value is read without running code of its class, which could hang the node or change the
actor. The work is bounded, whatever the value's size. A secret is masked also where it
was sent as plain data, and an edit of a stored state gets its secrets back.
"""
