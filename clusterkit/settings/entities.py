"""The setting `entities`, as the option of `create_cluster`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.actors.entity import Entity
from clusterkit.errors import ConfigError
from clusterkit.node import by_need
from clusterkit.settings.factories import (
    Factory,
    classes_of,
    is_function,
    needs_opening,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from clusterkit.actors.entity import EntityFactory


def hosted_kinds(
    places: Mapping[str, str], load: Callable[[str, str], Any]
) -> dict[str, EntityFactory]:
    """Return the classes by their kinds.

    Args:
        places: Each `module:Class` by its kind, or by itself if the class names the kind.
        load: Imports the class for one key and value of `places`.

    Raises:
        ConfigError: A class names no kind, or two have the same.
    """
    kinds: dict[str, EntityFactory] = {}
    taken: dict[str, str] = {}
    for name, place in places.items():
        for kind, factory in kinds_of(name, place, load(name, place)).items():
            if taken.setdefault(kind, place) != place:
                raise ConfigError(
                    f"{taken[kind]} and {place} both have the kind {kind!r}"
                )
            kinds[kind] = factory
    return kinds


def kinds_of(name: str, place: str, found: Any) -> dict[str, EntityFactory]:
    """Return the kinds of one entry of the setting. A factory may have several.

    Args:
        name: The entry's kind; the same as `place` if it has none.
        place: Its `module:Class`.
        found: The class, `partial` or function at that place.

    Raises:
        ConfigError: A host could not start with it.
    """
    given = _factories(found, place) if is_function(found) else [found]
    if name == place:
        return by_need.parts.checked_entities(given)
    if len(given) == 1:
        return by_need.parts.checked_entities({name: given[0]})
    kinds = by_need.parts.checked_entities(given)
    if name not in kinds:
        raise ConfigError(
            f"the factory gives the kinds {', '.join(kinds)}; name one of them, or none"
        )
    return {name: kinds[name]}


def _factories(function: Callable[[], Any], place: str) -> list[Factory]:
    classes = classes_of(function)
    for cls in classes:
        if not issubclass(cls, Entity):
            raise ConfigError(
                f"{cls.__name__} is not an Entity; name its factory with --actor, or "
                "under [actors]"
            )
    if len(classes) > 1 and not needs_opening(function):
        raise ConfigError(
            "a factory that returns an instance must name one class; for several kinds "
            "return a tuple of partials, as in `-> tuple[partial[Cart], partial[Order]]`"
        )
    return [Factory(cls, function, place) for cls in classes]
