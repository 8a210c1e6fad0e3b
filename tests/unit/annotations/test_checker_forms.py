"""The readers of a handler's parameters see an enum that only a type checker would see."""

import importlib
import itertools
import sys
from ast import literal_eval

import pytest

from clusterkit.actors.typecheck.arguments import ArgumentTypes
from clusterkit.actors.typecheck.from_json import built_arguments
from clusterkit.values.classes.members import of_arguments, of_fields
from tests.unit.annotations.forms import (
    ACTOR,
    CHECKER_FORMS,
    GENERIC,
    HEAD,
    PLANS,
    CheckerForm,
)

NUMBERS = itertools.count()


@pytest.fixture(
    params=["", "from __future__ import annotations"], ids=["objects", "text"]
)
def load(request, tmp_path, monkeypatch, own_names):
    """Returns a function that imports a form's actor, and tells the name of its enum's module."""
    monkeypatch.syspath_prepend(tmp_path)
    names = plans, shop = [f"{each}_{next(NUMBERS)}" for each in ("plans", "shop")]

    def load(form):
        source = f"{request.param}\n{HEAD}{ACTOR.format(form)}".format(plans=plans)
        (tmp_path / f"{plans}.py").write_text(PLANS)
        (tmp_path / f"{shop}.py").write_text(source)
        importlib.invalidate_caches()
        return importlib.import_module(shop).Shop, plans

    yield load
    for name in names:
        sys.modules.pop(name, None)


def restorer_of(shop, **options):
    handler = shop._clusterkit_handlers["take"]
    return of_arguments(handler.function, 1, handler.event, handler.heir, **options)


def the_restorer_of_members(shop, plan, call):
    assert repr(restorer_of(shop)(*call("pro"))) == repr(call(plan.PRO))


def a_run_of_an_old_release(shop, _, call):
    restore = restorer_of(shop, runtime_only=True)
    assert restore is None or repr(restore(*call("pro"))) == repr(call("pro"))


def check_arguments(shop, _, call):
    types = ArgumentTypes(shop._clusterkit_handlers["take"])
    assert types.misfit(*call("pro")) is None
    assert types.misfit(*call(0.5))


def the_prompt(shop, plan, call):
    args, kwargs = call("pro")
    words = [*map(repr, args), *(f"{name}={value}" for name, value in kwargs.items())]
    given = [*map(literal_eval, words[: len(args)]), *words[len(args) :]]
    built = built_arguments(shop._clusterkit_handlers["take"], given, words)
    assert repr(built) == repr(call(plan.PRO))


READERS = [
    the_restorer_of_members,
    a_run_of_an_old_release,
    check_arguments,
    the_prompt,
]


@pytest.mark.parametrize("form", CHECKER_FORMS.values(), ids=list(CHECKER_FORMS))
def test_each_reader_reads_a_form(load, form):
    shop, plans = load(form)
    plan = importlib.import_module(plans).Plan
    for reader in READERS:
        reader(shop, plan, lambda x: eval(form.call, {"x": x}))


def test_nothing_is_imported_and_a_later_import_counts(load):
    shop, plans = load(CheckerForm("plan: 'Plan'"))
    function = shop._clusterkit_handlers["take"].function
    assert of_arguments.__wrapped__(function, 1) is None
    assert plans not in sys.modules
    plan = importlib.import_module(plans).Plan
    assert of_arguments.__wrapped__(function, 1)(["pro"], {})[0][0] is plan.PRO


@pytest.mark.parametrize(
    "hidden",
    [
        "pass",
        "from . import Plan",
        "from {plans} import Missing as Plan",
        "Plan = Plan",
        "Plan = 1 / 0",
        "Plan: TypeAlias = 'list[Plan]'",
        "pass\nif not TYPE_CHECKING and not T:\n    from {plans} import Plan",
    ],
)
def test_a_name_that_no_statement_gives_a_type_stays_plain(load, hidden):
    shop, plans = load(CheckerForm("plan: 'Plan'", hidden=hidden))
    importlib.import_module(plans)
    assert restorer_of(shop) is None


OTHER_VARIABLES = {
    "of a bare base": GENERIC._replace(
        heirs="class B(Base, Generic[T]): ...\nclass Shop(B[int]): ..."
    ),
    "of the method": GENERIC._replace(
        parameters="plan: U", heirs="class B(Base[U]): ...\nclass Shop(B[int]): ..."
    ),
    "of the same name": GENERIC._replace(
        parameters="plan: V",
        source="V = TypeVar('T')",
        heirs="class Shop(Base[int]): ...",
    ),
}


@pytest.mark.parametrize("form", OTHER_VARIABLES.values(), ids=list(OTHER_VARIABLES))
def test_a_subclass_gives_no_type_to_another_variable(load, form):
    shop, _ = load(form)
    assert ArgumentTypes(shop._clusterkit_handlers["take"]).misfit(["pro"], {}) is None


@pytest.mark.skipif(sys.version_info < (3, 12), reason="it has `class Page[T]`")
def test_the_parameter_of_a_base_hides_the_modules_variable(load):
    source = "@dataclass\nclass Page[T]:\n    body: T\nclass Plans(Page['Plan']): ..."
    shop, plans = load(CheckerForm("", source=source))
    plan, cls = importlib.import_module(plans).Plan, sys.modules[shop.__module__].Plans
    assert of_fields(cls)({"body": "pro"})["body"] is plan.PRO
    assert of_fields(cls, runtime_only=True) is None
