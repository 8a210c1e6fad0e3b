"""The stored forms of steps and task records, which other releases read too."""

from itertools import product

import pytest

from clusterkit.errors import DecodeError
from clusterkit.store.state.rows import MAX_KEY
from clusterkit.store.tasks.record_rows import Parent, is_child, task_name
from clusterkit.store.tasks.step_rows import (
    STUCK,
    Step,
    id_range,
    open_range,
    parse_id,
    parse_step,
    step_id,
)


@pytest.mark.parametrize(
    ("step", "data"),
    [
        (Step("open", "until", 0), '["open","until",0]\n'),
        (Step("done", "step", 5, 6, result=b"1\n2"), '["done","step",5,6]\n1\n2'),
        (
            Step("open", "step", 1, 2, 3, 4, 5, "E", "ü\n"),
            '["open","step",1,2,3,4,5,"E","ü\\n"]\n',
        ),
        (
            Step("done", "step", 5, result=b"7").noted(a=0, b=1).noted(b=None, c=None),
            '["done","step",5,0,0,0,0,"","",{"a":0}]\n7',
        ),
    ],
)
def test_a_step_is_a_line_without_its_empty_end_and_then_the_result(step, data):
    assert (step.encode(), parse_step(data.encode())) == (data.encode(), step)


@pytest.mark.parametrize(("rest", "notes"), [(b'{"a":1},7', {"a": 1}), (b"7,{}", {})])
def test_the_items_of_a_later_release_are_ignored(rest, notes):
    step = parse_step(b'["done","step",5,0,0,0,0,"","",%s]\n' % rest)
    assert step == Step("done", "step", 5).noted(**notes)


def test_the_notes_of_a_later_release_keep_their_values_and_places():
    row = b'["done","step",5,0,0,0,0,"","",{"z":null,"order":%d,"self":false%s}]\n'
    step = parse_step(row % (0, b""))
    assert (step.notes.order, step.notes.at) == (0, None)
    assert step.noted(at="a", order=1).encode() == row % (1, b',"at":"a"')


def test_any_other_line_is_damaged():
    for data in b"", b"\xff", b"7", b"{}", b'["done","step"]', b'["done","step","5"]':
        with pytest.raises(DecodeError, match="a stored step is damaged"):
            parse_step(data)


@pytest.mark.parametrize(
    ("status", "deadline", "retry", "due", "expires"),
    [
        ("open", 0, 0, 2**62, 2**62),
        ("open", 5, 0, 5, 2**62),
        ("open", 5, 1, 1, 2**62 - 1),
        ("cancelled", 5, 7, 7, 2**62),
    ],
)
def test_the_expiry_marks_a_failing_step(status, deadline, retry, due, expires):
    step = Step(status, "step", 1, deadline=deadline, retry=retry)
    assert (step.due, step.expires) == (due, expires)


def test_the_ranges_of_a_task_have_only_its_own_steps():
    tasks = 1, 2, 10, 12
    for task, name, is_open in product(tasks, ("", "2", "+ ü"), (False, True)):
        id_ = step_id(task, name, is_open=is_open)
        assert parse_id(id_) == (task, name, is_open)
        for bounds, expected in (id_range, [task]), (open_range, [task] * is_open):
            assert [n for n in tasks if bounds(n)[0] <= id_ < bounds(n)[1]] == expected


def test_each_release_finds_the_error_of_a_stuck_task_in_the_same_row():
    assert step_id(7, STUCK, is_open=True) == "s7+(stuck)" + " " * 250


def test_the_name_of_a_record_tells_its_method_and_whether_it_is_a_child():
    for name, child, steps in product(
        ("child", "steps"), ("", "/child"), ("", "/steps")
    ):
        stored = name + child + steps
        assert (task_name(stored), is_child(stored)) == (name, bool(child))


def test_only_the_key_of_a_child_names_a_parent():
    parent, key = Parent("order/ü", 7, "pay"), '["order/ü",7,"pay"]'
    assert (parent.key, Parent.parse(key)) == (key, parent)
    assert Parent.prefix("order/ü") == '["order/ü",'
    for other in "", "7", '["a",7]', '["a","7","b"]', '["a",7,"b",1]', "[" * MAX_KEY:
        assert Parent.parse(other) is None
    assert Parent.parse(key.replace(",", ", ")) is None
    ids = -(2**64), 1, 2**63 - 1, 2**63
    assert [n for n in ids if Parent.parse(f'["a",{n},"b"]')] == [1, 2**63 - 1]
