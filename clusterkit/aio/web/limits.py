"""Tells an error for a value past a limit from a mistake in the program.

Both raise the same classes. And of an error on a host, only the name of its class and its
text arrive. So the text decides; `tests/aio/test_web_limits.py` provokes each one.
"""

from __future__ import annotations

import re
from typing import Final

from clusterkit.errors import ConfigError, EncodeError, MessageTooLarge, RemoteFault
from clusterkit.wire.validation import DEEPER

TOO_LARGE: Final = 413
INVALID: Final = 422  # FastAPI's status for an invalid parameter

LIMIT_ERRORS: Final = (ConfigError, EncodeError, MessageTooLarge)

_TEXTS: Final = {
    r"^the message has \d+ bytes": TOO_LARGE,
    r"^(the state|an entry of \S+) would have [\d,]+ bytes": TOO_LARGE,
    r"^a turn of .+ can append at most": TOO_LARGE,
    r"the integer has more than": INVALID,
    re.escape(DEEPER): INVALID,
    r"surrogates not allowed": INVALID,
    r"is out of range in UTC": INVALID,
    r"^key .+ is not valid: it ": INVALID,
    r"^an idempotency key (must not|may have|must be valid)": INVALID,
    r"has (a surrogate|a NUL character|\d+ bytes, and at most \d+ are allowed);": INVALID,
    r"^limit must be a whole number .+ not -?\d+;": INVALID,
    r"must be the number of an entry, 0 or None, not -?\d+$": INVALID,
}


def limit_status(error: BaseException) -> int | None:
    """Return the status for a value of the request that is past a limit; otherwise None."""
    if isinstance(error, LIMIT_ERRORS):
        text = str(error)
    elif (
        isinstance(error, RemoteFault)
        and error.type in [cls.__name__ for cls in LIMIT_ERRORS]
        and not error.message.startswith("cannot send the result")
    ):
        text = error.message
    else:
        return None
    return next((s for pattern, s in _TEXTS.items() if re.search(pattern, text)), None)
