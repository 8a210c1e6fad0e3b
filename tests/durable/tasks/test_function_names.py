"""A step notes a name by which `entity check` finds its function again."""

from functools import partial

import pytest

from clusterkit import GenServer, call
from clusterkit.entities.durable.tasks.steps.function import (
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
