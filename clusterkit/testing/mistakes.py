"""Shows the mistakes that a simulation's nodes log as Python warnings, too.

pytest hides the log of a test that passes, but lists its warnings. `-W error` does not turn
these into errors. Only a `pytest.warns` around the simulation can, since it repeats the
warnings that it does not expect.
"""

from __future__ import annotations

import logging
import warnings
from contextlib import contextmanager
from typing import TYPE_CHECKING

from clusterkit.structured_logging import MistakeFilter, OwnHandler

if TYPE_CHECKING:
    from collections.abc import Iterator


class _Collector(OwnHandler):
    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.addFilter(MistakeFilter())
        self.messages: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.messages.append(record.getMessage())


@contextmanager
def warning_of_mistakes() -> Iterator[None]:
    """Warn, at the end of the block, of each mistake that was logged in it."""
    logger, collector = logging.getLogger("clusterkit"), _Collector()
    logger.addHandler(collector)
    try:
        yield
    finally:
        logger.removeHandler(collector)
        for message in collector.messages:
            try:
                warnings.warn(
                    f"likely mistake: {message}", RuntimeWarning, stacklevel=1
                )
            except RuntimeWarning as warning:
                # Under `-W error`, a release that finds a new mistake must not fail old tests.
                warnings.showwarning(warning, RuntimeWarning, __file__, 1, line="")
