"""The time slice: how long a busy task may keep the other tasks of its node waiting."""

from typing import Final

SLICE_SECONDS: Final = 0.005
