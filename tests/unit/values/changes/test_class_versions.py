"""Tests of instances that another version of their class has sent or stored."""

import datetime as dt
from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from enum import Enum
from typing import Annotated, Literal, NewType

import msgpack
import pytest
from pydantic import AfterValidator, Field, FutureDatetime, Json, create_model
from typing_extensions import TypedDict

from clusterkit.values.classes import registration
from clusterkit.values.classes.register import register
from clusterkit.values.packed import extensions as ext
from clusterkit.values.validation import Undecodable
from tests.unit.values.carrying import decode, encode, loaded, stored

pytestmark = pytest.mark.usefixtures("own_names")

PASSED = dt.datetime(2020, 1, 1, tzinfo=dt.UTC)


def release(**fields):
    registration._registered.clear()
    return register(create_model("Thing", **fields))


def row_of_first_release(**content):
    return msgpack.packb(
        msgpack.ExtType(ext.INSTANCE, msgpack.packb(["Thing", content]))
    )


@pytest.mark.parametrize(
    ("value", "new"),
    [
        ("5", int),
        ("5", Annotated[int, AfterValidator(lambda n: n)]),
        ("5", NewType("Count", int)),
        ("5", Decimal),
        (1.5, int),
        (None, int | str),
        (["5"], list[int]),
        (["5"], Json[list[int]]),
        ([5], set[int]),
        ({"a": "5"}, dict[str, int]),
        ({"a": "5"}, TypedDict("Counts", {"a": int})),
        ("c", Literal["a", "b"]),
        ("c", Enum("Letter", {"A": "a"})),
        ("2999-01-01", FutureDatetime),
    ],
)
def test_a_value_of_the_wrong_type_is_refused(value, new):
    old = release(x=type(value))(x=value)
    message, row = encode(old), stored(old)
    release(x=new)
    assert isinstance(decode(message), Undecodable)
    assert isinstance(loaded(row), Undecodable)
    assert isinstance(loaded(row_of_first_release(x=value)), Undecodable)


def test_an_unset_default_of_the_wrong_type_is_refused():
    row = stored(release(x=(str, "none"))())
    release(x=(int, 0))
    assert isinstance(loaded(row), Undecodable)


def test_a_new_constraint_refuses_a_message_but_not_a_stored_value():
    old = release(x=int)(x=-1)
    message, row = encode(old), stored(old)
    release(x=Annotated[int, Field(ge=0)])
    assert "greater than or equal to 0" in decode(message).reason
    assert loaded(row).x == -1


def test_a_new_check_of_a_dataclass_does_so_too():
    def release_with(kind, check):
        registration._registered.clear()
        body = {"__post_init__": check}
        return register(make_dataclass("Thing", [("x", kind)], namespace=body))

    old = release_with(int, lambda self: self.x - 1)(0)
    message, row = encode(old), stored(old)
    release_with(int, lambda self: 1 / self.x)
    assert "ZeroDivisionError" in decode(message).reason
    assert loaded(row).x == 0
    release_with(str, lambda self: self.x.lower())
    assert "AttributeError" in loaded(row).reason


def test_unvalidated_defaults_travel_between_versions():
    fields = {"total": (Decimal, 0), "note": (str, None)}
    message = encode(release(**fields)())
    new = release(**fields, more=(int, 1))
    assert decode(message) == new()


def test_stored_values_outlive_changes_to_other_fields():
    fields = {"until": FutureDatetime, "count": int}
    row = stored(release(**fields).model_construct(until=PASSED, count="many"))
    release(**fields, more=(list[int], [1]))
    assert dict(loaded(row)) == {"until": PASSED, "count": "many", "more": [1]}
    release(**fields, required=int)
    assert isinstance(loaded(row), Undecodable)
    release(until=FutureDatetime, renamed=(int, 0))
    assert isinstance(loaded(row), Undecodable)


def test_the_given_name_is_stored_and_both_names_are_read():
    @dataclass
    class Thing:
        x: int

    register(Thing, name="thing/1")
    assert b"Thing" in encode(Thing(1))
    assert loaded(row_of_first_release(x=1)) == Thing(1)
    row = stored({"in": [Thing(1)]})
    registration._registered.clear()
    renamed = register(make_dataclass("Renamed", ["x"]), name="thing/1")
    assert loaded(row) == {"in": [renamed(1)]}
