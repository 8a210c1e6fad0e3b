"""A step notes a name by which `entity check` finds its function again."""

import json
from functools import partial

import pytest

from clusterkit import GenServer, call
from clusterkit.sagas.steps.function import (
    find_function,
    with_function,
)
from clusterkit.store.tasks.step_rows import OPEN, Step


class Charge:
    def __call__(self, cents: int) -> int:
        return cents


def refund(cents: int) -> int:
    return -cents


@pytest.mark.parametrize(
    ("given", "name", "found"),
    [
        (partial(refund, 1), "refund", refund),
        (Charge(), "Charge.__call__", Charge.__call__),
        (partial(Charge(), 1), "Charge.__call__", Charge.__call__),
    ],
)
def test_a_callable_is_noted_as_the_function_that_it_calls(given, name, found):
    step = Step(OPEN, "step", 1)
    assert with_function(step, given, Charge()) == step.noted(function=name)
    assert find_function(name, Charge) is found


def test_a_lambda_is_found_and_has_no_result_type():
    assert find_function("lambda", Charge).__annotations__ == {}


def test_a_handler_is_found_as_its_function():
    def pay(self) -> int: ...

    till = type("Till", (GenServer,), {"pay": call(pay)})
    assert find_function("self.pay", till) is pay


def test_a_name_says_where_its_function_is():
    def local() -> None: ...

    def name_of(function):
        step = with_function(Step(OPEN, "step", 1), function, entity)
        return step.notes.function

    entity = Charge()
    assert name_of(entity.__call__) == "self.__call__"
    assert name_of(Charge().__call__) == "Charge.__call__"
    assert name_of(json.JSONDecoder().decode) == "json.decoder:JSONDecoder.decode"
    assert name_of(lambda: 0) == "lambda"
    assert name_of(local) is None
    local.__qualname__ = "é" * 60
    assert name_of(local) == "é" * 60
    local.__qualname__ += "e"
    assert name_of(local) is None


def test_only_a_function_of_an_imported_module_is_found():
    assert find_function("json:JSONDecoder.decode", Charge) is json.JSONDecoder.decode
    for name in "json:__name__", "json:gone.decode", "gone:refund", "self.refund":
        assert find_function(name, Charge) is None
