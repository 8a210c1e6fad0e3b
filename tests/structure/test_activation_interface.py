"""Code outside `durable/` and `sagas/` treats both kinds of activation alike."""

import ast
from pathlib import Path

import pytest

import clusterkit

ROOT = Path(clusterkit.__file__).parent
PRIVATE_MODULES = {
    f"clusterkit.durable.{name}"
    for name in ("activation", "gate", "output_gate", "outcome", "turn")
}
PRIVATE_NAMES = {"DurableActivation", "OutputGate", "gate", "has_gate", "withheld"}


def uses_of_internals(source):
    """Return the lines that import or name the inner parts of a durable activation."""
    lines = []
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.ImportFrom(module, aliases):
                names = {module, *(f"{module}.{alias.name}" for alias in aliases)}
            case ast.Import(aliases):
                names = {alias.name for alias in aliases}
            case ast.Attribute(attr=name) | ast.Constant(str(name)):
                names = {name}
            case _:
                continue
        if names & (PRIVATE_MODULES | PRIVATE_NAMES):
            lines.append(node.lineno)
    return lines


def test_only_the_durable_package_looks_inside_a_durable_activation():
    # The `gate` of `web` checks secrets.
    exempt = ROOT / "durable", ROOT / "sagas", ROOT / "web"
    words = {*PRIVATE_NAMES, "durable"}
    found = [
        f"{path.relative_to(ROOT)}:{line}"
        for path in ROOT.rglob("*.py")
        if not any(map(path.is_relative_to, exempt))
        and any(map((source := path.read_text("utf-8")).__contains__, words))
        for line in uses_of_internals(source)
    ]
    assert not found, "add a method to `Activation`, and override it"


@pytest.mark.parametrize(
    "source",
    [
        "from clusterkit.durable.activation import DurableActivation",
        "from clusterkit.durable import outcome",
        "import clusterkit.durable.turn",
        "typed('DurableActivation', process)",
        "turn.activation.gate.failure",
    ],
)
def test_the_check_finds_each_way_in(source):
    assert uses_of_internals(source) == [1]
