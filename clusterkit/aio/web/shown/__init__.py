"""Writes a feed's value for a browser, as FastAPI writes a response of the declared type.

Pydantic validates the value against the annotation, and then writes it by that annotation.
FastAPI does no more, which would leak or empty some values. So these rules are added:

- Where the annotation declares no fields and no masks, as with `Any` or an empty base class,
  the value's own class counts. Under standard types such as `list[str]`, that holds only for a
  value without fields.
- A misfit inside of an instance is validated, too, or else refused.
- The snapshot or event itself may not have more fields than its declared class.
- What the value's own class hides stays hidden.
- A value is refused if pydantic would show more of it than a model's annotations declare.

`writing.py` has the entry points. It gives pydantic the type that `preparation.py` builds from
`stand_ins.py` and `gates.py`. `guards.py` applies the last two rules, where `masks.py` finds a need.
"""

from clusterkit.aio.web.shown.refusals import reason_for
from clusterkit.aio.web.shown.writing import plain, shown, shown_whole

__all__ = ["plain", "reason_for", "shown", "shown_whole"]
