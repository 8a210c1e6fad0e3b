"""Shows on whose stack a handler runs."""

from traceback import walk_stack


def is_within(function):
    """Return whether a function of that name is among the callers."""
    return any(frame.f_code.co_name == function for frame, _ in walk_stack(None))
