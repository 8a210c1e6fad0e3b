"""The setting `entities`, as the option of `create_cluster`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.entities.kind import checked_entities
from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from clusterkit.entities.kind import EntityFactory


def hosted_kinds(
    places: Mapping[str, str], load: Callable[[str, str], EntityFactory]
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
        factory = load(name, place)
        (kind,) = checked_entities([factory]) if name == place else (name,)
        if taken.setdefault(kind, place) != place:
            raise ConfigError(f"{taken[kind]} and {place} both have the kind {kind!r}")
        kinds[kind] = factory
    return kinds
