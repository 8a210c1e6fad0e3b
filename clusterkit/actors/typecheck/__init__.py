"""Checks of a message's arguments against the annotations of its handler.

The check for `check_arguments` is lenient, and changes no value. An annotation that it
does not understand takes anything. An argument that does not fit is the caller's fault.

What an operator types for `call` or `cast` is treated strictly: that JSON is converted to
the declared types, or refused.
"""
