"""Importing clusterkit is fast: it loads few modules and generates no methods."""

import importlib
import pkgutil
import subprocess
import sys
from dataclasses import fields
from pathlib import Path

import clusterkit
from clusterkit.frozen import frozen

ROOT = Path(clusterkit.__file__).parent


def classes_of(module):
    own = [c for c in vars(module).values() if isinstance(c, type)]
    return [c for c in own if c.__module__ == module.__name__]


def own_dataclasses():
    names = pkgutil.walk_packages([str(ROOT)], "clusterkit.")
    left_out = "__main__", ".django."  # the app for Django needs a project's settings
    modules = [
        importlib.import_module(m.name)
        for m in names
        if not any(part in m.name for part in left_out)
    ]
    return [
        cls
        for module in modules
        for cls in classes_of(module)
        if "__dataclass_fields__" in vars(cls)
    ]


DATACLASSES = own_dataclasses()
FROZEN = [cls for cls in DATACLASSES if cls.__dataclass_params__.frozen]


def test_every_frozen_class_generates_its_methods_at_first_use():
    early = [
        c for c in FROZEN if vars(c)["__setattr__"].__module__ != frozen.__module__
    ]
    assert early == []


def test_every_dataclass_has_slots_for_its_own_fields():
    for cls in DATACLASSES:
        own = [f.name for f in fields(cls) if f.name in vars(cls)["__annotations__"]]
        assert [*vars(cls)["__slots__"]] == own, cls.__qualname__


IMPORT = """
import inspect, sys
import clusterkit
ours = [m for name, m in [*sys.modules.items()] if name.startswith("clusterkit")]
classes = {c for m in ours for c in vars(m).values() if isinstance(c, type)}
frozen = [c for c in classes if "__dataclass_fields__" in vars(c)]
print(len(frozen))
print(*(c.__name__ for c in frozen if inspect.isfunction(vars(c)["__init__"])))
print(*sys.modules)
"""

FOR_A_NODE = (
    "clusterkit.actors.typecheck.handlers",
    "clusterkit.runtime.runtime",
    "clusterkit.node.assembly",
    "clusterkit.node.commands.server",
    "clusterkit.core.ring.membership",
    "clusterkit.locks.jobs",
    "clusterkit.locks.claim_registry",
    "clusterkit.net.kernel",
    "clusterkit.store.store",
    "clusterkit.values.packed.extensions",
    "clusterkit.wire.session",
    "decimal",
    "msgpack",
    "psycopg",
    "sqlite3",
)
FOR_A_TOOL = ("argparse", "clusterkit.cli.main", "json", "prompt_toolkit")
FRONTS = ("clusterkit.aio", "clusterkit.blocking", "clusterkit.bridge", "asyncio")
FOR_SETTINGS = ("clusterkit.settings.table", "clusterkit.settings.values", "tomllib")


def test_importing_clusterkit_generates_no_methods_and_loads_no_node():
    done = subprocess.run(
        [sys.executable, "-c", IMPORT], capture_output=True, text=True, check=True
    )
    count, made, loaded = done.stdout.splitlines()
    assert int(count) > 20
    assert made == ""
    late = {*FOR_A_NODE, *FOR_A_TOOL, *FOR_SETTINGS, *FRONTS, "difflib"}
    assert not late.intersection(loaded.split())


def test_on_windows_the_import_says_that_it_is_not_supported():
    program = "import sys; sys.platform = 'win32'; import clusterkit"
    ran = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=False
    )
    last = ran.stderr.splitlines()[-1]
    assert last.startswith("ImportError: clusterkit does not run on Windows; ")


LISTINGS = """
import sys
import clusterkit.cli.commands.execution, clusterkit.cli.tasks.dispatch
print(*sys.modules)
"""


def test_the_command_line_loads_neither_store_nor_entities_for_a_listing():
    done = subprocess.run(
        [sys.executable, "-c", LISTINGS], capture_output=True, text=True, check=True
    )
    late = {f"clusterkit.{name}" for name in ("store", "entities", "durable", "sagas")}
    assert not late & {*done.stdout.split()}
