"""The fields, patterns and order of the groups that given tasks form."""

from itertools import product

import pytest

from clusterkit.errors import ConfigError
from clusterkit.inspection.tasks.groups import (
    Groups,
    check_action,
    list_of,
    with_groups,
)


def task(state="retrying", key="k", task_key="", **step):
    step = {"name": "pay", "verb": "step", "state": state, "at": "a.py:7"} | step
    names = {"kind": "order", "key": key, "name": "work", "task_key": task_key}
    return names | {"state": state, "step": step}


def outcome(**fields):
    names = {"kind": "order", "key": "k", "name": "work", "task_key": ""}
    return names | {"outcome": "failed"} | fields


def rows(*tasks, cut=""):
    groups = Groups()
    for _ in range(2):  # as from two lists
        groups.add(with_groups(one | {"id": n} for n, one in enumerate(tasks, 1)))
    return groups.rows(cut)


def test_a_group_names_its_oldest_task_and_five_entities_and_parents():
    [row] = rows(
        *(
            task(key=key, error=f"E: no item {n}", began="1999" if n == 2 else "2000")
            | {"parent": {"entity": f"cart/{n % 6}"}}
            for n, key in enumerate("abcdefgg")
        )
    )
    entities = {"g": 2, "a": 1, "b": 1, "c": 1, "d": 1}
    parents = enumerate((2, 2, 1, 1, 1))
    assert list_of(row.pop("group")) == "f"
    assert row == {
        "kind": "order",
        "name": "work",
        "state": "retrying",
        "verb": "step",
        "step": "pay",
        "error": "E: no item *",
        "example": "E: no item 0",
        "at": "a.py:7",
        "waits_for": None,
        "slow": False,
        "count": 8,
        "more": False,
        "oldest": "1999",
        "age": None,
        "oldest_entity": "order/c",
        "oldest_id": 3,
        "entities": [{"entity": f"order/{k}", "count": n} for k, n in entities.items()],
        "more_entities": 2,
        "parents": [{"entity": f"cart/{k}", "count": n} for k, n in parents],
        "more_parents": 1,
    }


def test_the_oldest_task_has_run_longest_or_else_began_or_ended_first():
    def oldest(*tasks):
        [row] = rows(*tasks)
        return row["oldest_id"], row["oldest"], row["age"]

    unknown, new, old = (
        task("running", age=age, began=began)
        for age, began in ((None, "1"), (0.25, "2"), (0.5, "3"))
    )
    assert oldest(unknown, old, new) == (2, "3", 0.5)
    assert oldest(task(), task(began="1")) == (1, None, None)
    assert oldest(outcome(at="2"), outcome(at="1"), outcome(at="3")) == (2, "1", None)
    stepless = task("running") | {"step": None}
    assert oldest(stepless | {"age": 1}, stepless | {"age": 90}) == (2, None, 90)


def test_a_step_is_slow_once_it_has_run_for_a_minute():
    found = rows(*(task("running", age=age) for age in (None, 59.999, 60)))
    assert [(row["slow"], row["count"]) for row in found] == [(True, 1), (False, 2)]
    assert rows(task("running", age=60) | {"state": "cancelled"})[0]["slow"] is False


def test_groups_are_ordered_by_urgency_then_age_then_size():
    found = rows(
        task("waiting", name="small"),
        *[task("waiting", name="large")] * 2,
        *[task("running", name="unknown")] * 3,
        *[task("running", name="new", age=0.25)] * 2,
        task("running", name="old", age=0.5),
        outcome(error="E"),
        task("running", name="slow", age=60),
        task("held", name="held"),
        cut="ew",
    )
    assert [(r["group"][0], r["step"] or r["error"], r["more"]) for r in found] == [
        ("f", "held", False),
        ("a", "slow", False),
        ("e", "E", True),
        ("a", "old", False),
        ("a", "new", False),
        ("a", "unknown", False),
        ("w", "large", True),
        ("w", "small", True),
    ]


def test_only_the_line_of_a_present_error_splits_a_group():
    lines = ["a.py:1", "a.py:2"]
    assert [r["at"] for r in rows(*(task(error="E", at=at) for at in lines))] == lines
    assert [r["at"] for r in rows(*(task("waiting", at=at) for at in lines))] == [None]


@pytest.mark.parametrize("field", ["key", "task_key"])
def test_a_key_is_masked_as_a_whole_word_of_three_letters_or_more(field):
    def steps(text, *keys):
        tasks = (task(name=text.format(key), **{field: key}) for key in keys)
        return [row["step"] for row in rows(*tasks)]

    assert steps("annual {}", "ann", "bob") == ["annual *"]
    assert steps("pay {}", "al", "bo") == ["pay al", "pay bo"]
    assert steps("pay 1, {}-2", "ann", "bob") == ["pay *"]


def test_waits_are_grouped_by_limit_or_by_the_kind_of_the_child():
    waits = "child mail/ann", "child mail/bob", "child sms/ann", "api1", "api2"
    found = rows(*(task("waiting", waits_for=each) for each in waits))
    assert [row["waits_for"] for row in found] == ["child mail/*", *waits[2:]]


def test_open_tasks_can_be_cancelled_and_only_failing_ones_retried():
    allowed = ("retry", "f"), ("cancel", "f"), ("cancel", "a"), ("cancel", "w")
    for action, letter in product(("retry", "cancel", "pause"), "faew"):
        if (action, letter) in allowed:
            check_action(action, f"{letter}0123abcd")
        else:
            why = "have ended" if letter == "e" else "only `cancel` applies"
            with pytest.raises(ConfigError, match=why):
                check_action(action, f"{letter}0123abcd")
    for wrong in None, 7, "f0123abc", "f0123abcde", "x0123abcd":
        with pytest.raises(ConfigError, match="is no group"):
            check_action("cancel", wrong)
