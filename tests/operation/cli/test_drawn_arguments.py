"""A handler gets the same values and types from the prompt as from Python."""

import json
from datetime import UTC, datetime
from itertools import product
from typing import Any
from uuid import UUID

import pytest
from hypothesis import given

from tests.fronts.alike import kinds
from tests.fronts.alike.kinds import OWN, model_of, share_of_examples
from tests.fronts.alike.pairs import COOKIE, Failed, pair_on, passed
from tests.fronts.tour.fronts import FRONTS
from tests.operation.cli.conftest import run_here
from tests.operation.cli.typed_values import (
    Typed,
    TypedComparison,
    excuses_for_error,
    typed,
)

pytestmark = kinds.may_show_large

EACH_WAY = [*product(["call", "cast"], ["near", "far"])]
ONE_WAY = EACH_WAY[:1]


@pytest.fixture
def pair(own_names, home, monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_COOKIE", COOKIE)
    with pair_on(next(front for front in FRONTS if front.name == "trio")) as pair:
        yield pair


def words_for(annotation, value):
    """Return each way to type a value. Text needs no quotes, unless it looks like JSON."""
    word = json.dumps(typed(value))
    is_bare = annotation is str and value.isprintable() and value != "null"
    return [word, value] if is_bare and value.strip()[:1] not in '{["' else [word]


def judged(pair, annotation, value, ways=EACH_WAY):
    """Pass a value from Python and from the prompt; return the excuses that it needs."""
    excuses = set()
    with pair.mirrors(annotation, value) as (cls, name, seen):
        near = pair.nodes["near"]

        def from_python(place, role):
            return pair.run(
                lambda: passed(near.ref(cls, name, at=place), cls, role, value, seen)
            )

        def from_prompt(place, command, word):
            event = "take" if command == "call" else "drop"
            ran = run_here(
                "-p", near.port, command, f"{name}@{place}", event, "--", word
            )
            pair.run(lambda: near.ref(cls, name, at=place).call(cls.settle))
            return ran

        for (command, place), word in product(ways, words_for(annotation, value)):
            due = from_python(place, "argument" if command == "call" else "cast")
            ran = from_prompt(place, command, word)
            if ran.status:
                assert ran.code in {"badarg", "usage", "encode", "too_large"}
                assert not seen
                assert excuses_for_error(value), ran
                excuses |= excuses_for_error(value)
            else:
                got = seen.pop()
                if not isinstance(due, Failed):
                    excuses |= TypedComparison(keeps_members=True).of(due, got)
    return excuses


def test_a_drawn_argument_arrives_alike_or_with_a_listed_difference(pair):
    @share_of_examples(1)
    @given(kinds.ANNOTATED)
    def law(annotated):
        judged(pair, *annotated)

    law()


def test_an_argument_of_each_simple_kind_arrives_alike_or_with_a_listed_difference(
    pair,
):
    @share_of_examples(0.02)
    @given(kinds.EACH_LEAF)
    def law(leaves):
        for annotated in leaves:
            judged(pair, *annotated, ONE_WAY)

    law()


def test_each_listed_difference_has_an_argument_that_needs_it(pair):
    examples = {
        Typed.FLOAT: (float, kinds.WHOLE),
        Typed.ANY: (Any, kinds.Unnamed()),
        Typed.UNION: (UUID | str, kinds.EITHER),
        Typed.CONTAINER: (OWN[list], OWN[list]([1])),
        Typed.SKIPPED_TIME: (datetime, kinds.SKIPPED),
        Typed.ZONE_IN_MODEL: model_of(a=(datetime, datetime(2026, 7, 1, tzinfo=UTC))),
        Typed.UNSENDABLE: (int, 2**64),
        Typed.SUBCLASS: (OWN[UUID], OWN[UUID](int=1)),
        Typed.FORM_IN_MODEL: model_of(a=(bytes, b"a")),
    }
    needed = {excuse: judged(pair, *examples[excuse], ONE_WAY) for excuse in Typed}
    assert needed == {excuse: {excuse} for excuse in Typed}
