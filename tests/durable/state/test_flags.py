"""A row says which fields of a model are unset."""

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

import pytest
from pydantic import BaseModel, RootModel, Secret

from clusterkit.cli.entity.row_lines import line_of, parse_line
from clusterkit.errors import ConfigError
from clusterkit.inspection.stored_state import _kept_flags
from clusterkit.values.rows.flags import UNSET, flagged_plain_of
from tests.durable.state.rows import assert_comes_back, loaded, plain, saved

ROWS = {
    name: text.encode()
    for name, text in json.loads(
        Path(__file__).with_name("flagged_rows.json").read_text()
    ).items()
}


class Patch(BaseModel, frozen=True):
    name: str | None = None
    email: str | None = None


class Cat(BaseModel):
    kind: Literal["cat"] = "cat"
    lives: int = 9


class Dog(BaseModel):
    kind: Literal["dog"] = "dog"


class Open(BaseModel, extra="allow"):
    known: Any = None


class Patches(RootModel[list[Patch]]):
    root: list[Patch] = []


@dataclass
class Holder:
    patches: dict[str, Patch] = field(default_factory=dict)


def given(value):
    """Return the `model_fields_set` of all models in a value."""
    if isinstance(value, Secret):
        return given(value.get_secret_value())
    if isinstance(value, BaseModel):
        return sorted(value.model_fields_set), given(vars(value))
    if isinstance(value, dict | Holder):
        return given([*getattr(value, "__dict__", value).values()])
    if isinstance(value, list | tuple | frozenset):
        items = [given(item) for item in value]
        return sorted(items) if isinstance(value, frozenset) else items
    return None


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Patch, Patch(email=None)),
        (list[Patch | None], [Patch(), None, Patch(name='"\t:')]),
        (Holder, Holder({'a/~"\t:': Patch(name="a"), "b": Patch()})),
        (frozenset[Patch], frozenset([Patch(name="b"), Patch(email="a")])),
        (list[Cat | Dog], [Cat(lives=9), Dog(), Dog(kind="dog")]),
        (list[Patches], [Patches(), Patches([Patch(name="a")])]),
        (list[Open], [Open(more={"a": 1}), Open(known=None)]),
        (Secret[Patch], Secret(Patch(name="a"))),
    ],
)
def test_the_set_fields_survive_a_load_and_an_export(annotation, value):
    assert given(assert_comes_back(annotation, value)) == given(value)
    row = saved(annotation, value)
    line = json.loads(line_of("kind", "key", row))
    assert line["state"] == plain(row)
    assert parse_line("kind", line).row == row


def test_a_change_of_the_set_alone_counts_and_is_undone():
    state = loaded(Cat, saved(Cat, Cat()))
    state.value.lives = 9
    assert state.is_change(state.encode())
    state.undo()
    assert state.value.model_fields_set == set()


def test_a_row_without_flags_has_its_fields_set_and_a_new_field_is_unset():
    assert loaded(Patch, {"name": None}).value.model_fields_set == {"name"}


def test_the_set_follows_a_model_that_migrate_moves():
    options = {"version": 2, "migrate": lambda old, _: {"patches": {"a": {**old}}}}
    patch = loaded(Holder, ROWS["unset"], **options).value.patches["a"]
    assert patch.model_fields_set == {"name"}


@pytest.mark.parametrize("annotation", [Any, dict[str, Any], Open])
def test_no_flagged_name_reaches_a_state(annotation):
    value = dict(loaded(annotation, ROWS["unknown"]).value)
    assert {type(name) for name in (*value, *value["plan"])} == {str}


@pytest.mark.parametrize("row", ROWS.values())
def test_stored_rows_load_and_are_written_back(row):
    state = loaded(Patch, row)
    assert state.value.model_dump(exclude_unset=True) == {"name": "Anna"}
    assert (state.row, state.is_unsaved) == (row, False)
    assert parse_line("kind", json.loads(line_of("kind", "key", row))).row == row


def test_an_import_refuses_a_list_that_has_no_paths():
    with pytest.raises(ConfigError, match='"unset" is not a list of paths'):
        parse_line("kind", {"key": "a", "version": 1, "state": {}, "unset": "/name"})


def test_an_edit_sets_only_the_fields_that_it_changes():
    old = flagged_plain_of(saved(Patch, Patch()))["state"]
    assert _kept_flags(old, {"name": "Anna", "email": None}) == {
        "/email": UNSET,
    }


class Renamed(BaseModel):
    name: str | None = None
    mail: str | None = None


def in_place(old):
    old["mail"] = old.pop("email")
    return old


@pytest.mark.parametrize(
    "rename", [in_place, lambda old: {"name": old["name"], "mail": old["email"]}]
)
@pytest.mark.parametrize(
    ("patch", "expected"),
    [(Patch(), set()), (Patch(name=None), {"name"}), (Patch(email=None), {"mail"})],
)
def test_a_field_that_migrate_renames_stays_set_or_unset(rename, patch, expected):
    options = {"version": 2, "migrate": lambda old, _: [*map(rename, old)]}
    [model] = loaded(list[Renamed], saved(list[Patch], [patch]), **options).value
    assert model.model_fields_set == expected
