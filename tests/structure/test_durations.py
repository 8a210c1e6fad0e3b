"""Each public parameter in seconds is annotated to take a `timedelta` as well."""

import ast
import inspect
from dataclasses import fields, is_dataclass

from clusterkit import Config, Entity, GenServer
from clusterkit.aio import facades as aio_parts
from clusterkit.blocking import facades as blocking_parts
from clusterkit.config import NOT_TIMES
from clusterkit.metrics import Metrics
from tests.structure.public_names import CLASSES, FUNCTIONS

NO_TIMES = {"loss", "p", "rows_per_second", "short", "weight"}
"""Parameters that take a float, but no seconds."""

MADE_BY_CLUSTERKIT = {"ActorRef", "BlockingRef", "HttpMembers", "Message"}
"""Classes whose constructors no program calls."""


def public_callables():
    yield from ((name, f) for name, (f, _) in FUNCTIONS.items())
    for cls in (*CLASSES, Metrics):
        if not is_dataclass(cls) and cls.__name__ not in MADE_BY_CLUSTERKIT:
            yield cls.__name__, cls.__init__
    for module in (aio_parts, blocking_parts):
        for cls in filter(inspect.isclass, vars(module).values()):
            if cls.__module__ == module.__name__:
                for name, method in inspect.getmembers(cls, inspect.isfunction):
                    yield f"{cls.__name__}.{name}", method


def lacks_timedelta(annotation):
    text = str(annotation)
    return "float" in text and not any(t in text for t in ("timedelta", "Callable"))


def test_parameters():
    missed = {
        f"{name}({parameter.name})"
        for name, function in public_callables()
        for parameter in inspect.signature(function).parameters.values()
        if lacks_timedelta(parameter.annotation) and parameter.name not in NO_TIMES
    }
    assert missed == {"GossipRing.meet_found(timeout)"}  # only the node calls it


def test_class_attributes():
    for cls in (GenServer, Entity):
        assert [n for n, a in cls.__annotations__.items() if lacks_timedelta(a)] == []


def test_type_checkers_see_each_field_of_config_with_a_duration_for_a_time():
    tree = ast.parse(inspect.getsource(Config))
    (init,) = (n for n in ast.walk(tree) if getattr(n, "name", "") == "__init__")
    seen = {arg.arg: ast.unparse(arg.annotation) for arg in init.args.kwonlyargs}
    assert seen == {
        f.name: "Duration" if f.type == "float" and f.name not in NOT_TIMES else f.type
        for f in fields(Config)
    }
