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
