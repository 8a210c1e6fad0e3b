"""The same code reads an instance of any class equal, from the store and from a message."""

import base64
import dataclasses
import datetime as dt
import json
from decimal import Decimal
from enum import Enum, StrEnum
from typing import Annotated
from unittest.mock import patch

import pydantic
import pytest
from hypothesis import Phase, given, settings, strategies as st
from pydantic import AfterValidator, Base64Bytes, BeforeValidator, Field, Json

from clusterkit import register
from clusterkit.errors import EncodeError
from clusterkit.values.classes import registration
from tests.unit.values.carrying import carry, loaded, stored

Size = Enum("Size", ["SMALL", "LARGE"])
Unregistered = StrEnum("Unregistered", ["new", "paid"])

NUMBERS = st.integers(-9, 9)
PASSED = st.datetimes(max_value=dt.datetime(2020, 1, 1))  # noqa: DTZ001
FUTURE = st.just(dt.datetime(2999, 1, 1, tzinfo=dt.UTC))
LISTS = st.lists(NUMBERS, max_size=2)

# An annotation, what its constructor takes, and what a program may assign later.
LEAVES = [
    (int, NUMBERS, NUMBERS),
    (float, NUMBERS, NUMBERS),
    (Decimal, NUMBERS.map(Decimal), NUMBERS),
    (str | None, st.text("ab") | st.none(), st.none()),
    (Size, st.sampled_from(Size), st.sampled_from(Size)),
    (Unregistered, st.sampled_from(Unregistered), st.sampled_from(Unregistered)),
    (set[int], LISTS.map(set), LISTS.map(set)),
    (Json[list[int]], LISTS.map(json.dumps), LISTS),
    (Base64Bytes, st.binary(max_size=6).map(base64.b64encode), st.binary(max_size=6)),
    (pydantic.FutureDatetime, FUTURE, PASSED),
    (Annotated[int, Field(ge=0)], st.integers(0, 9), NUMBERS),
    (Annotated[int, AfterValidator(lambda n: n + 1)], NUMBERS, NUMBERS),
    (Annotated[int, AfterValidator(lambda n: f"#{n}")], NUMBERS, NUMBERS),
    (
        Annotated[list[str], BeforeValidator(lambda t: t.split())],
        st.text("a "),
        st.just([]),
    ),
]


def check(self):
    if any(type(value) is int and value < -9 for value in vars(self).values()):
        raise ValueError("too low")
    return self


def convert(self, number=float):
    """Change the values of the instance, and of those inside it."""
    for name, value in list(vars(self).items()):
        if type(value) is int:
            vars(self)[name] = number(value) * 2
        elif type(value) is list:
            value.extend(value[:1])
        elif dataclasses.is_dataclass(value) or isinstance(value, pydantic.BaseModel):
            convert(value, int)
    return self


def make_class(draw, name, annotations):
    """Return a class, and the keywords of the fields that need a value."""
    kind = draw(st.sampled_from(["model", "dataclass", "pydantic dataclass"]))
    hook = draw(st.sampled_from([None, check, convert]))
    config = {"use_enum_values": draw(st.booleans())}
    body, keywords = {"__annotations__": annotations, "__module__": __name__}, {}
    for field in annotations:
        form = draw(st.sampled_from(["plain", "alias", "default"]))
        if form == "default":
            body[field] = draw(st.sampled_from([None, 0]))
        elif form == "alias" and kind != "dataclass":
            keywords[field] = field.upper()
            body[field] = Field(alias=field.upper())
        else:
            keywords[field] = field
    if kind == "model":
        if hook:
            body["hook"] = pydantic.model_validator(mode="after")(
                lambda model: hook(model)
            )
        config["extra"] = draw(st.sampled_from(["allow", "forbid", "ignore"]))
        return type(
            name, (pydantic.BaseModel,), body | {"model_config": config}
        ), keywords
    cls = type(name, (), body | ({"__post_init__": hook} if hook else {}))
    if kind == "dataclass":
        return dataclasses.dataclass(cls, kw_only=True), keywords
    return pydantic.dataclasses.dataclass(cls, kw_only=True, config=config), keywords


def make_instance(draw, name, levels):
    annotations, given, later = {}, {}, {}
    for field in "abc"[: draw(st.integers(1, 3))]:
        if levels and draw(st.booleans()):
            inner = make_instance(draw, name + field, levels - 1)
            kind = pydantic.InstanceOf[type(inner)]
            annotations[field], given[field] = draw(
                st.sampled_from([(kind, inner), (list[kind], [inner])])
            )
            continue
        annotations[field], taken, assigned = draw(st.sampled_from(LEAVES))
        given[field] = draw(taken)
        if annotations[field] is int:
            assigned |= st.just(-10)
        if draw(st.booleans()):
            later[field] = draw(assigned)
    cls, keywords = make_class(draw, name, annotations)
    arguments = {keyword: given[field] for field, keyword in keywords.items()}
    if getattr(cls, "model_config", {}).get("extra") == "allow":
        arguments |= draw(st.dictionaries(st.sampled_from(["x", "=x"]), st.text("a")))
    instance = register(cls)(**arguments)
    for field, value in later.items():
        setattr(instance, field, value)
    return instance


@settings(phases=[Phase.reuse, Phase.generate])  # shrinking classes takes minutes
@given(st.data())
def test_an_instance_of_any_class_is_read_equal(data):
    with (
        patch.object(registration, "_registered", {}),
        patch.object(registration, "_names", {}),
    ):
        register(Size)
        value = make_instance(data.draw, "Class", 2)
        assert loaded(stored(value)) == value
        assert carry(value) == value


@register(name="laws.Wrapper")
@dataclasses.dataclass
class Wrapper:
    inside: object


@pytest.mark.parametrize("wrap", [Wrapper, lambda v: (v,), lambda v: [v]])
@pytest.mark.parametrize("value", [1, Decimal(1), dt.timedelta(1)])
def test_the_deepest_value_that_is_stored_is_read(wrap, value):
    for _ in range(64):
        value = wrap(value)
    assert loaded(stored(value)) == carry(value) == value
    with pytest.raises(EncodeError, match="nested deeper"):
        stored(wrap(value))
