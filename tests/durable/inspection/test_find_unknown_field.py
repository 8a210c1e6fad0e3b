"""`find` advises an index only for a field that can have one."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from clusterkit import DurableEntity
from clusterkit.errors import ConfigError
from clusterkit.inspection.query import FindQuery


@dataclass
class Home:
    city: str = ""
    rooms: int = 0
    area: float = 0.0
    is_let: bool = False


class Flat(DurableEntity[Home], kind="flat", index=["city", "is_let"]): ...


@pytest.mark.parametrize(
    ("where", "order", "text"),
    [
        (
            {"City": "Bonn"},
            None,
            "by 'City': Home has no such field; it has city, rooms",
        ),
        (None, "-room", "by 'room': Home has no such field"),
        ({"area": 1.0}, None, "by 'area': it is float; an index takes"),
        ({"rooms": 1}, None, "declare one"),
        ({"is_let": "False"}, None, "cannot be found by this is_let"),
        ({"city": 1.1}, None, "cannot be found by this city"),
    ],
)
def test_the_refusal_names_the_cause(where, order, text):
    with pytest.raises(ConfigError, match=text):
        FindQuery(Flat, where, order)
