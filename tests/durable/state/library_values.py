"""Values like those that database libraries return."""

from uuid import UUID


class Safe(str):
    __slots__ = ()

    def __str__(self):
        return self  # as Django's `SafeString` does


ID = UUID(int=7)
