"""Each stop works on each front, and the stops together call each public method."""

from __future__ import annotations

import importlib
import inspect
import logging
from pathlib import Path

import pytest

from clusterkit import GenServer
from tests.fronts.tour import api
from tests.fronts.tour.fronts import FRONTS
from tests.fronts.tour.recorder import recording
from tests.fronts.tour.visit import PLACES, Visit, needs_of

STOPS = {
    f"{file.stem}.{name}": stop
    for file in sorted(Path(__file__).with_name("stops").glob("*.py"))
    for module in [importlib.import_module(f"tests.fronts.tour.stops.{file.stem}")]
    for name, stop in inspect.getmembers(module, inspect.iscoroutinefunction)
    if name[0] != "_" and stop.__module__ == module.__name__
}
ROUTES = [(front, place) for front in FRONTS for place in PLACES]
CALLS = {}
"""The calls of each visit that has succeeded, so that a process makes it only once."""


def stops_of(front, place):
    return [
        name
        for name, stop in STOPS.items()
        if place in needs_of(stop).places
        if getattr(front, place) in needs_of(stop).apis
    ]


def case(front, *rest):
    return pytest.param(front, *rest, id="-".join([front.name, *rest]))


@pytest.fixture
def visit(tmp_path_factory, caplog):
    def run(front, place, name):
        if (front, place, name) not in CALLS:
            stop, folder = STOPS[name], tmp_path_factory.mktemp("stop")
            caplog.clear()
            with recording() as calls:
                front.run(Visit(stop, front, folder).run(place))
            errors = [each for each in caplog.records if each.levelno >= logging.ERROR]
            logged = {error.getMessage().split()[0] for error in errors}
            assert logged == set(needs_of(stop).errors)
            CALLS[front, place, name] = calls
        return CALLS[front, place, name]

    return run


@pytest.mark.parametrize(
    ("front", "place", "name"),
    [case(*route, name) for route in ROUTES for name in stops_of(*route)],
)
def test_stop(visit, front, place, name):
    assert visit(front, place, name)


def is_available(cls, front, place):
    """Whether code in this place of a front gets objects of a class."""
    if issubclass(cls, GenServer) and not api.differs_by_front(cls):
        return api.api_of(cls) in {"trio", front.handler}
    here = getattr(front, place)
    is_shared = api.api_of(cls) == "trio" and not api.twin_of(cls, here)
    return is_shared or api.api_of(cls) == here


# It visits all stops that no earlier test has visited, so its recorded time says little.
@pytest.mark.full
@pytest.mark.release
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("front", "place"), [case(*route) for route in ROUTES])
def test_the_tour_calls_each_public_method(visit, front, place):
    calls = set().union(*(visit(front, place, name) for name in stops_of(front, place)))
    missed = [
        f"{cls.__name__}.{name}"
        for cls, name in api.methods() - calls
        if is_available(cls, front, place)
        if place == "program" or name not in api.ONLY_IN_PROGRAM
    ]
    assert not missed, (
        f"give these a place in tests/fronts/tour/stops: {sorted(missed)}"
    )


def test_each_front_has_the_methods_of_trio():
    """So a new method of trio's classes fails the default run, too."""
    lacking = {
        f"{twin.__name__}.{name}"
        for cls, name in api.methods()
        if api.api_of(cls) == "trio" and name not in api.PROTOCOLS
        for twin in (api.twin_of(cls, "aio"), api.twin_of(cls, "blocking"))
        if twin and not hasattr(twin, name)
    }
    assert lacking == set()


def test_the_reference_hides_no_method_that_a_front_has():
    hidden = {
        f"{twin.__name__}.{name}"
        for cls, name in api.methods()
        if (twin := api.twin_of(cls, "trio")) and hasattr(twin, name)
        if name not in api.methods_of(twin)
    }
    assert hidden == set()


def test_each_exemption_names_something_public():
    paths = [
        f"{api.path_of(cls)}.{name}"
        for cls in api.classes()
        for name in api.methods_of(cls)
    ]
    used = {name for name in api.EXEMPT for path in paths if api.is_under(path, name)}
    assert used == api.EXEMPT.keys()
