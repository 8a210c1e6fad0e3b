"""A constant that entities reach only through a function of another module."""

_STARTER = ["preset"]


def starter():
    return _STARTER
