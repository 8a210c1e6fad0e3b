"""The layout of a timeline."""

from itertools import accumulate
from random import Random

import pytest

from clusterkit.web.dashboard.choices import Choices
from clusterkit.web.dashboard.tasks.step_chart import MAX_BARS, Axis, StepChart

EPOCH = 1.8e9


def task_of(count):
    plain = {"verb": "step", "state": "done", "error": None, "waits_for": None}
    steps = [
        plain | {"name": f"s{n}", "start": EPOCH + n, "end": EPOCH + n + 1}
        for n in range(count)
    ]
    return {"steps": steps, "now": EPOCH + count}


def test_the_axis_keeps_the_order_of_times_and_labels_them_truly():
    for random in map(Random, range(100)):
        gaps = [10 ** random.uniform(-6, 7) for _ in range(random.randint(1, 20))]
        axis = Axis(times := list(accumulate(gaps, initial=EPOCH)))
        places = [axis.place(time) for time in times]
        assert places == sorted(places)
        assert (places[0], places[-1]) == (0, 100)
        for time, place in zip(times, places, strict=True):
            assert axis.time(place - 0.01) <= time <= axis.time(place + 0.01)


def test_only_a_gap_that_dwarfs_the_others_is_cut():
    assert Axis([0, 10, 40, 100]).place(40) == 40
    assert Axis([5, 5]).place(5) == 0
    for unit in 0.001, 0.5, 1000:
        assert not Axis([0, unit, 2 * unit, 6 * unit]).cuts
    axis = Axis([0, 0.005, 300_000, 300_000.01])
    assert axis.cuts == [(0.005, 300_000)]
    assert (axis.place(0.005), axis.place(300_000)) == (20, 60)


@pytest.mark.parametrize("count", [1, 3, 50, 51, 501, 10_000])
def test_each_step_is_in_one_bar_and_at_most_three_choices_away(count):
    task, choices, sought = task_of(count), Choices(), count // 2 + 1
    assert sum(bar.states.total() for bar in StepChart(task, choices).bars) == count
    for _ in range(4):
        bars = StepChart(task, choices).bars
        assert len(bars) <= MAX_BARS
        [bar] = [bar for bar in bars if bar.first <= sought <= bar.last]
        choices = Choices(first=str(bar.first), last=str(bar.last))
    assert bar.first == bar.last


def test_among_many_steps_the_urgent_ones_have_their_own_bars():
    task = task_of(1000)
    task["steps"][5] |= {"state": "damaged", "start": None, "end": None}
    task["steps"][700] |= {"state": "retrying", "end": None}
    pinned = [(bar.first, bar.times) for bar in StepChart(task, Choices()).pinned]
    assert pinned == [(701, (EPOCH + 700, task["now"])), (6, ())]
    assert StepChart(task, Choices(filter="retrying")).count == 1


def test_the_axis_is_linear_between_its_edges():
    axis = Axis([10, 11, 13])
    places = [axis.place(time) for time in (0, 10.75, 11, 11.5, 99)]
    assert places == [0, 25, 33.33, 50, 100]
    assert [axis.time(place) for place in (0, 50, 100)] == pytest.approx([10, 11.5, 13])


def test_a_single_moment_begins_an_axis_of_a_millisecond():
    assert [Axis([5]).time(place) for place in (0, 100)] == pytest.approx([5, 5.001])
    assert Axis([5, 7]).time(100) == 7
    assert StepChart(task_of(0), Choices()).axis.time(0) == EPOCH


@pytest.mark.parametrize(
    ("times", "last_uncut"), [([0, 1, 3], 33), ([0, 1 / 64], 65 / 64)]
)
def test_a_cut_gap_exceeds_a_second_and_ten_times_the_rest(times, last_uncut):
    assert Axis([*times, last_uncut]).cuts == []
    assert Axis([*times, last_uncut + 0.01]).cuts == [(times[-1], last_uncut + 0.01)]


def test_a_cut_gap_stays_visible_beside_many_short_steps():
    axis = Axis([*range(41), 10_000])
    assert [axis.place(time) for time in (20, 40, 5020)] == [40, 80, 90]


@pytest.mark.parametrize(("count", "size"), [(50, 1), (51, 10), (500, 10), (501, 100)])
def test_steps_share_a_bar_only_if_fifty_bars_are_too_few(count, size):
    task = task_of(count)
    first, second, *_, last = StepChart(task, Choices()).bars
    times = EPOCH, EPOCH + size
    assert first == (1, size, task["steps"][0], {"done": size}, {}, times)
    assert (second.first, second.last, last.last) == (size + 1, 2 * size, count)


def test_the_five_most_urgent_steps_are_pinned_unless_each_has_a_bar():
    task = task_of(60)
    states = "waiting", "failed", "running", "damaged", "retrying", "held", "stuck"
    for step, state in zip(task["steps"], states, strict=False):
        step["state"] = state
    assert [bar.first for bar in StepChart(task, Choices()).pinned] == [7, 6, 5, 4, 3]
    assert StepChart(task, Choices(last="50")).pinned == []


def test_chosen_steps_keep_their_numbers_and_fill_the_axis():
    task = task_of(7)
    for n, field in enumerate(("name", "verb", "error", "waits_for"), 1):
        task["steps"][n][field] = "smtp"
    for choices, numbers in (
        (Choices(filter="smtp"), [2, 3, 4, 5]),
        (Choices(first="3", last="4"), [3, 4]),
        (Choices(first="5", filter="smtp"), [5]),
    ):
        chart = StepChart(task, choices)
        assert [bar.first for bar in chart.bars] == numbers
        edges = [chart.axis.time(place) - EPOCH for place in (0, 100)]
        assert edges == [numbers[0] - 1, numbers[-1]]
