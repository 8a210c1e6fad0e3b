"""A repeated call matches the first one although a deploy has added fields with defaults."""

from dataclasses import field, make_dataclass
from uuid import uuid4

import attrs
import pytest
from pydantic import Field, create_model

from clusterkit import call, register
from clusterkit.durable.answers import digest
from clusterkit.values.classes import registration
from clusterkit.wire.codec import Codec
from clusterkit.wire.durable_call import CallHeader

pytestmark = pytest.mark.usefixtures("own_names")


@call
def pay(self, payment): ...


def call_with(value):
    header = CallHeader("pay", bytes(12), 1, 1, 0)
    return Codec(2**24), header, pay.handler, [value], {}


def matches(stored, value):
    own = digest.digests_of(*call_with(value))
    return any(
        {*stored} & {*d} for d in (own, *digest.other_digests(*call_with(value)))
    )


def as_dataclass(names):
    fields = [(n, list, field(default_factory=lambda n=n: [n])) for n in names]
    return make_dataclass("Payment", fields)


def as_attrs(names):
    fields = {n: attrs.field(default=attrs.Factory(lambda n=n: [n])) for n in names}
    return attrs.make_class("Payment", fields)


@pytest.fixture
def deploy(monkeypatch):
    """Lets each class travel as `Payment`, as in the processes of several releases."""

    def parts(value, **_):
        if hasattr(value, "a"):
            names = digest.declared_fields(type(value))
            return ["Payment", {name: getattr(value, name) for name in names}]
        return registration.instance_parts(value, is_stored=True)

    monkeypatch.setattr(digest, "instance_parts", parts)


@pytest.mark.parametrize("names", ["abc", "cab", "acbd", "abcdefg"])
@pytest.mark.parametrize("make", [as_dataclass, as_attrs])
def test_added_fields_are_left_out_while_they_have_their_defaults(deploy, make, names):
    old, new = make("ab"), make(names)
    stored = digest.digests_of(*call_with([old(), old(b=[1])]))
    assert matches(stored, [new(), new(b=[1])])
    assert not matches(stored, [new(), new()])
    assert not matches(stored, [new(c=[]), new(b=[1])])
    assert not matches(stored, [new(a=[]), new(b=[1])])


def test_a_field_may_be_added_inside_a_model_that_draws_an_id(deploy):
    drawn = object, Field(default_factory=uuid4)
    model = register(create_model("Envelope", id=drawn, inner=(object, ...)))
    stored = digest.digests_of(*call_with(model(inner=as_dataclass("a")())))
    assert matches(stored, model(inner=as_dataclass("ab")()))


@pytest.mark.parametrize(
    ("items", "most"), [(1, 500), (2_000, digest.FEWEST_TRIES + 3)]
)
def test_the_tries_for_a_call_that_differs_are_bounded(deploy, items, most):
    cls = as_dataclass("abcdefghijklmnopqrst")
    assert (
        len([*digest.other_digests(*call_with([cls(), [[0, 1, 2]] * items]))]) <= most
    )
