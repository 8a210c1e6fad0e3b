"""`ClusterError`, and how an error is found by its code, pickled and copied."""

from collections.abc import Iterator
from types import BuiltinFunctionType, FunctionType
from typing import Any, ClassVar, Final, SupportsIndex, TypeVar

ENDS_PROGRAM: Final = (KeyboardInterrupt, SystemExit)
"""What application code raises to end the program. Everything else is a mistake in it,
even if it is no `Exception`: a Rust extension that panics raises a `BaseException`."""


class ClusterError(Exception):
    """The base class of all errors that clusterkit raises on purpose."""

    code: ClassVar[str] = "error"
    exit_status: ClassVar[int] = 1

    def __reduce_ex__(self, protocol: SupportsIndex, /) -> str | tuple[Any, ...]:
        """Tell `pickle` and `copy` to rebuild the error without its constructor.

        Python would call that with `args`, which it need not accept.
        """
        cls = type(self)
        if isinstance(cls.__reduce__, FunctionType):  # a subclass has its own way
            return self.__reduce__()
        # The built-in class adds what it keeps outside of `args`, such as a file name.
        _, args, *more = _built_in(cls).__reduce__(self)
        state = dict(*more) | attributes_of(self)
        if "__notes__" in state:  # `add_note` on a copy must not change the original
            state["__notes__"] = [*state["__notes__"]]
        if getattr(cls.__setstate__, "__module__", None) == "dataclasses":
            return rebuilt, (cls, args, state)  # that method takes only the fields
        return rebuilt, (cls, args), state

    def __setstate__(self, state: dict[str, Any] | None, /) -> None:
        for name, value in (state or {}).items():
            object.__setattr__(self, name, value)


T = TypeVar("T", bound=ClusterError)


def subclasses(root: type[T]) -> dict[str, type[T]]:
    """Return the classes below `root` by their codes, `root` included.

    If two classes share a code, as a `Rejected` without a code of its own does, the one
    nearest to the root is returned.
    """
    found: dict[str, type[T]] = {}
    for cls in hierarchy(root):
        found.setdefault(cls.code, cls)
    return found


def hierarchy(root: type[T]) -> Iterator[type[T]]:
    """Yield a class and its subclasses, those nearest to it first."""
    level = [root]
    while level:
        yield from level
        level = [sub for cls in level for sub in cls.__subclasses__()]


def rebuilt(cls: type[T], args: Any, attributes: dict[str, Any] | None = None) -> T:
    """Return an error with these `args` and `attributes`, without its constructor.

    The class may be the application's, and its constructor may take other arguments or
    raise. Pickles contain the name of this function.
    """
    base = _built_in(cls)
    error: T = base.__new__(cls, *args)
    base.__init__(error, *args)
    ClusterError.__setstate__(error, attributes)
    return error


def attributes_of(error: ClusterError) -> dict[str, Any]:
    """Return the attributes of `error`, in slots or not, and its notes."""
    state = object.__getstate__(error)
    parts = state if isinstance(state, tuple) else (state,)
    return {name: value for part in parts if part for name, value in part.items()}


def _built_in(cls: type[ClusterError]) -> Any:
    """Return the built-in class that determines how an error lies in memory."""
    base: Any = cls
    while not isinstance(vars(base).get("__new__"), BuiltinFunctionType):
        base = base.__base__
    return base
