"""Carries Django's language, time zone and prefix of URLs to another thread.

Django keeps them in asgiref's `Local`s, which are context variables. From 3.12 on, asgiref
hides their values from any thread to which it has not moved them itself. So a copy of the
context is not enough.
"""

from __future__ import annotations

import sys
from contextvars import Context, copy_context


def adopt_locals(thread: int) -> None:
    """Show the `Local`s that a thread could see in the current context, which it has copied.

    Values that were hidden from that thread stay hidden. For example, an actor's context may
    hold the language of the view that has started the actor.
    """
    if restore := getattr(sys.modules.get("asgiref.sync"), "_restore_context", None):
        visible = Context()
        for var, value in copy_context().items():
            if var.name == "asgiref.local" and getattr(value, "thread_id", 0) == thread:
                visible.run(var.set, value)
        restore(visible)
