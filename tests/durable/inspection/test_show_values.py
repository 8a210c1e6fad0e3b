"""Values as operators see them: cut, without secrets, and without running their code."""

from __future__ import annotations

import datetime as dt
import json
from collections import OrderedDict, deque
from dataclasses import dataclass, field
from decimal import Decimal
from enum import Enum
from functools import cached_property
from pathlib import PurePosixPath
from typing import Any, Literal, NamedTuple

import attrs
import pytest
from hypothesis import given, strategies as st
from pydantic import BaseModel, Field, PostgresDsn, RootModel, SecretBytes, SecretStr

from clusterkit import DurableEntity, GenServer
from clusterkit.actors.display.stored import masked, unmasked
from clusterkit.actors.display.values import SIZE, shown
from clusterkit.actors.stateful import state_codec
from clusterkit.errors import ConfigError
from clusterkit.text.passwords import HIDDEN

SECRET = "sesame"


class Colour(Enum):
    RED = 1


class Point(NamedTuple):
    x: int
    key: SecretStr


@dataclass(slots=True)
class Card:
    kind: Literal["card"] = "card"
    number: str = field(default=SECRET, repr=False)


@attrs.define
class Cash:
    kind: Literal["cash"] = "cash"
    number: str = "open"
    drawer: str = attrs.field(default=SECRET, repr=False)


class User(BaseModel):
    name: str = "open"
    password: SecretBytes = SecretBytes(SECRET.encode())
    note: str = Field(SECRET, exclude=True)
    hint: str = Field(SECRET, repr=False)


class Token(RootModel[SecretStr]):
    pass


@dataclass
class State:
    user: User = field(default_factory=User)
    payments: list[Card | Cash] = field(default_factory=lambda: [Card(), Cash()])
    point: Point = Point(1, SecretStr(SECRET))  # noqa: RUF009
    pair: tuple[str, SecretStr] = ("open", SecretStr(SECRET))
    last: deque[SecretStr] = field(
        default_factory=lambda: deque([SecretStr(SECRET)], 3)
    )
    by_pair: dict[tuple[int, int], Token] = field(
        default_factory=lambda: {(1, 2): Token(SecretStr(SECRET))}
    )
    by_secret: dict[SecretStr, int] = field(
        default_factory=lambda: {SecretStr(SECRET): 1}
    )
    unset: SecretStr | None = None
    free: Any = field(default_factory=lambda: {"a": ["open"]})


class Keeper(DurableEntity[State | None]):
    pass


class Open(DurableEntity[Point | None]):
    pass


class Numbers(DurableEntity[dict[str, int]]):
    pass


def stored():
    return json.loads(state_codec(Keeper).write(State(), {}))["state"]


PLAIN = st.recursive(
    st.none() | st.booleans() | st.integers(-9, 9) | st.text("ab", max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(st.sampled_from([*stored(), "kind"]), inner, max_size=3)
    ),
    max_leaves=12,
)


@given(PLAIN)
def test_short_plain_data_stays_and_masks_come_off_again(plain):
    assert shown(plain) == plain == masked(Numbers, plain)
    for cls in (Keeper, None):
        assert unmasked(cls, masked(cls, plain), plain) == plain


def test_well_known_types():
    ordered = OrderedDict(a=1, b=2)
    ordered.move_to_end("a")
    assert list(shown(ordered)) == ["b", "a"]
    time = dt.datetime(2020, 1, 2, tzinfo=dt.UTC)
    values = [
        Colour.RED,
        time,
        Decimal("1.50"),
        PurePosixPath("/a"),
        float("nan"),
        b"\0",
    ]
    texts = ["RED", "2020-01-02T00:00:00+00:00", "1.50", "/a", "nan", r"b'\x00'"]
    assert shown(values) == texts
    assert shown({1: 0, "1": 1, (1, 2): 2}) == {"1": 0, "1 (2)": 1, "[1, 2]": 2}
    assert shown([0, 0.0, "", dt.timedelta(0)]) == [0, 0.0, "", "0:00:00"]


def test_secrets_are_hidden_in_objects_and_in_rows():
    for value in (shown(State()), masked(Keeper, stored())):
        text = json.dumps(value)
        assert SECRET not in text
        assert "c2VzYW1l" not in text  # in base64
        assert text.count("open") == 4
        assert value["unset"] is None
    url = f"postgresql://me:{SECRET}@db/shop"
    assert SECRET not in str(shown([url, PostgresDsn(url), url.encode(), {url: 1}]))


def test_a_cached_property_is_left_out():
    class Settings(BaseModel):
        key: SecretStr

        @cached_property
        def header(self):
            return f"Bearer {self.key.get_secret_value()}"

    settings = Settings(key=SECRET)
    assert SECRET in settings.header
    assert shown(settings) == {"key": HIDDEN}


def test_what_a_class_with_secrets_does_not_declare_is_hidden():
    row = {"x": 1, "old_key": SECRET, "key": {"was": SECRET}}
    assert masked(Open, row) == {"x": 1, "old_key": HIDDEN, "key": HIDDEN}
    assert SECRET not in str(masked(Open, [1, SECRET]))
    assert masked(None, {"a": [1]}) == {"a": [f"{HIDDEN}#1"]}


def test_a_mask_moves_with_its_item_and_reveals_nothing():
    row = stored() | {"payments": [{"kind": "card", "number": n} for n in "abc"]}
    edited = masked(Keeper, row)
    edited["payments"] = edited["payments"][:0:-1]
    assert unmasked(Keeper, edited, row) == row | {"payments": row["payments"][:0:-1]}
    for name, mask in (("free", edited["payments"][0]["number"]), ("unset", HIDDEN)):
        with pytest.raises(ConfigError, match=f"state.{name}' has the mask"):
            unmasked(Keeper, edited | {name: mask}, row)


def test_long_deep_and_cyclic_values_are_cut():
    cycle, deep, wide = [1], [], ["x" * 10**6]
    cycle.append(cycle)
    for _ in range(5000):
        deep = [deep]
    for _ in range(30):
        wide = [wide] * 200
    value = shown({"cycle": cycle, "deep": deep, "wide": wide, "n": 9**9999, "last": 1})
    assert len(json.dumps(value)) < SIZE
    assert value["cycle"] == [1, "<list that contains itself>"]
    assert (value["n"], value["last"]) == ("<int of 31,697 bits>", 1)
    assert shown("x" * 10**6).endswith("x… (1,000,000 characters)")
    assert SECRET[:3] not in shown(f"{'x' * 990}://me:{SECRET}@db")


def test_no_code_of_a_value_runs():
    ran = []

    def trap(*args):
        ran.append(args)
        raise AssertionError

    names = "getattribute getattr repr str iter len getitem bool index float int"
    traps = {f"__{name}__": trap for name in names.split()}
    traps |= dict.fromkeys(("items", "keys", "isoformat", "utcoffset"), trap)
    meta = type(
        "Meta", (type,), {"__getattr__": trap, "__repr__": trap, "__eq__": trap}
    )
    meta.__hash__ = type.__hash__
    bases = (object, dict, OrderedDict, list, tuple, set, deque, str, bytes, int, float)
    values = [meta("Odd", (b,), {**traps, "size": property(trap)})() for b in bases]
    object.__setattr__(values[0], "a", 1)
    values.append(dt.datetime(2020, 1, 2, tzinfo=meta("Zone", (dt.tzinfo,), traps)()))
    expected = [{"a": 1}, {}, {}, [], [], [], [], "", "b''", 0, 0.0]
    assert shown(values) == [*expected, "2020-01-02T00:00:00 <Zone>"]
    assert not ran


def test_objects_of_libraries_and_other_actors_stay_closed():
    class Other(GenServer):
        def __init__(self):
            self.password = SECRET

    class Decoder(json.JSONDecoder):
        pass

    values = [Decoder(), json.JSONDecoder(), Other(), Other, len, lambda: 0]
    assert all(text.startswith("<") for text in shown(values))
