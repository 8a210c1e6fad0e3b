"""`Declared`: the types that a feed's annotation allows at one place of a value."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cached_property, lru_cache
from inspect import Signature
from typing import TYPE_CHECKING, Any, Final, Self, get_args, get_origin

from clusterkit.annotations.evaluation import Unknown, annotation_of
from clusterkit.annotations.fields import declared_fields
from clusterkit.annotations.forms import is_typed_dict, members_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.feeds import Feed


class Declared:
    """The types that are declared for one place.

    Args:
        owner: The class whose field has this place. `Self` stands for it.
        annotations: Those of the place, without text.

    Attributes:
        types: The members of their unions.
        is_open: Whether any value fits, as for `Any` or a `Protocol`.
        writers: For `shown.py`, which keeps here what it does with each class of values.
    """

    def __init__(self, owner: Any, *annotations: Any) -> None:
        self._owner = owner
        members = (member for each in annotations for member in members_of(each))
        self.types = [owner if member is Self else member for member in members]
        self.is_open = any(
            cls in (Any, object, Signature.empty) or getattr(cls, "_is_protocol", False)
            for cls in map(class_of, self.types)
        )
        self.writers: dict[type, Callable[[Any], Any]] = {}

    @cached_property
    def values(self) -> Declared | None:
        """What is declared for the values of a dict; None if no map fits here."""
        if maps := self._of_kind(Mapping):
            return declared(self._owner, [(Any, *get_args(t)[1:])[-1] for t in maps])
        return ANYTHING if self.is_open else None

    @cached_property
    def items(self) -> list[Declared]:
        """What is declared for each item of a collection. The last also counts for the rest."""
        others = self._of_kind(str | bytes | Mapping)
        kinds = [each for each in self._of_kind(Iterable) if each not in others]
        found = [a for each in kinds for a in get_args(each) or [Any] if a is not ...]
        if len(kinds) == 1 and class_of(kinds[0]) is tuple:
            return [declared(self._owner, [each]) for each in found]
        return [declared(self._owner, found) if found else self]

    def bases_of(self, cls: type) -> list[Any]:
        """Return the declared types that a class is, or inherits from; the nearest first.

        A name that cannot be evaluated, as one that only type checkers import, stands for the
        class of that name.
        """
        found = []
        for base in dict.fromkeys(map(_generic_model, cls.__mro__)):
            for each in self.types:
                named = class_of(each)
                if isinstance(named, Unknown) and named.__name__ == base.__name__:
                    found.append(base[get_args(each)] if get_args(each) else base)
                elif _generic_model(named) is base:
                    found.append(each)
        return found

    def _of_kind(self, kind: Any) -> list[Any]:
        return [
            each
            for each in self.types
            if isinstance(cls := class_of(each), type)
            and issubclass(cls, kind)
            and not (declared_fields(cls) or is_typed_dict(cls))
        ]


_known: Final = lru_cache(maxsize=4096)(Declared)


def declared(owner: Any, annotations: list[Any]) -> Declared:
    """Return a `Declared`; within a recursive type, the same one at each level."""
    with suppress(TypeError):  # `Annotated` may hold something without a hash
        return _known(owner, *annotations)
    return Declared(owner, *annotations)


@lru_cache(maxsize=1024)
def declared_by(feed: Feed[Any, Any]) -> Declared:
    """Return what a feed declares for its values."""
    return Declared(None, annotation_of(feed.function, "return"))


def class_of(annotation: Any) -> Any:
    """Return a type without its arguments."""
    return get_origin(annotation) or annotation


def _generic_model(cls: Any) -> Any:
    """Return `Page` for pydantic's class `Page[Item]`, and any other class itself."""
    return getattr(cls, "__pydantic_generic_metadata__", {}).get("origin") or cls


ANYTHING: Final = Declared(None, Any)
