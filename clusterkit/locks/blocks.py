"""`OpenBlocks`: lets many tasks or threads enter one lock object at the same time."""

from __future__ import annotations

from typing import Generic, TypeVar

T = TypeVar("T")


class OpenBlocks(Generic[T]):
    """The open blocks of one lock object, by caller.

    A block inside a generator belongs to the generator, which another caller may resume.
    """

    def __init__(self) -> None:
        self._blocks: dict[T, tuple[object, object]] = {}  # the owner and the caller

    def push(self, caller: object, block: T, generator: object = None) -> None:
        """Note that a caller has entered a block."""
        self._blocks[block] = generator or caller, caller

    def pop(self, caller: object, generator: object = None) -> T:
        """Return the innermost block of a generator or else a caller, and forget it.

        Raises:
            RuntimeError: The caller is in no block.
        """
        blocks = self._blocks.copy()  # other threads change it
        own = [b for b, (owner, _) in blocks.items() if owner is (generator or caller)]
        own = own or [b for b, (_, by) in blocks.items() if by is caller]
        # Frameworks may enter in one thread of a pool and leave in another.
        if not own and len({by for _, by in blocks.values()}) != 1:
            raise RuntimeError("leave a lock in the task or thread that entered it")
        *_, block = own or blocks
        del self._blocks[block]
        return block
