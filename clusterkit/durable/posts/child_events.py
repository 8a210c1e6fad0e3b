"""The events of the posts between a parent task and its child; see `sagas/children/`.

The first argument of each is the child's task key, which names the parent's step.
"""

from __future__ import annotations

from typing import Final

START: Final = "_child_start"
"""Its second argument is an encoded post to the task. So a host that cannot decode that can
still tell the parent."""

CANCEL: Final = "_child_cancel"
"""Its second argument is the name of the task. A third is the level, and a fourth says
whether the parent awaits the outcome. Release 0.4.0 ignores these, and cuts the child."""

OUTCOME: Final = "_child_outcome"
"""Its second argument is an encoded `Step`."""
