"""The cases of `features.py`. Each module declares some with `harness.case`."""

from . import actors, floors, messages, operation, storage
from .harness import CASES

__all__ = ["CASES", "actors", "floors", "messages", "operation", "storage"]
