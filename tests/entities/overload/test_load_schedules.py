"""Drawn loads keep the laws of admission, which the modules `*_laws.py` have.

Each seed must be safe, and below the capacity it must do as well as without admission.
The figures under overload count in the median, and for the seeds that once found a fault.
"""

from dataclasses import replace
from statistics import mean

import pytest

from tests.entities.overload.drawn_loads import draw_calm, draw_spike
from tests.entities.overload.drawn_mixes import draw_mix, draw_uploads
from tests.entities.overload.drawn_scenes import draw_program
from tests.entities.overload.load_laws import (
    breaches_of_calm,
    breaches_of_spike,
    measures_of_spike,
)
from tests.entities.overload.medians import SEEDS, shortfalls_in_median, shortfalls_of
from tests.entities.overload.mix_laws import breaches_of_mix, measures_of_mix
from tests.entities.overload.mixed_services import play_mix
from tests.entities.overload.scene_laws import breaches_of_program
from tests.entities.overload.scene_services import play_program
from tests.entities.overload.services import play, play_without_admission
from tests.marks import FULL, schedule_seeds
from tests.promises import STRICT, Promise

COMMAND = "python -m tests.entities.overload.comparison"

PROGRAMS, CALM_LOADS, SPIKES, MIXES = (3, 2, 2, 2) if FULL else (1, 1, 1, 1)
"""For each seed of the test run."""


NO_WAIT = Promise("work-starts-at-once")
GOES_ON = Promise("answers-at-capacity")


PROMISED = (
    "ran ",
    "never ended",
    "ended ",
    "member_down",
    "failed",
    "costly calls",
    "backlog lost",
)
"""The other laws have bounds on times and shares, which the manual leaves open."""


def require(promise, breaches, seed, family):
    counted = [text for text in breaches if STRICT or text.startswith(PROMISED)]
    with promise:
        assert not counted, f"{COMMAND} {seed} 1 --only {family}"


def check_calm(seed):
    load = draw_calm(seed)
    require(
        NO_WAIT,
        breaches_of_calm(load, play(load), play_without_admission),
        seed,
        "calm",
    )


def check_program(seed):
    def runs_of(program):
        return play_program(program), play_without_admission(program, play_program)

    require(NO_WAIT, breaches_of_program(draw_program(seed), runs_of), seed, "scenes")


def check_spike(seed):
    """Check what each seed must keep, and return the measures."""
    record = play(load := draw_spike(seed))
    require(GOES_ON, breaches_of_spike(load, record), seed, "spike")
    return measures_of_spike(load, record)


def check_mix(seed, draw=draw_mix, family="mix"):
    """Check what each seed must keep, and return the measures if it is overloaded."""
    record = play_mix(mix := draw(seed))
    promise = NO_WAIT if mix.is_calm else GOES_ON
    require(promise, breaches_of_mix(mix, record), seed, family)
    return {} if mix.is_calm else measures_of_mix(mix, record)


def check_uploads(seed):
    return check_mix(seed, draw_uploads, "uploads")


@Promise("work-starts-at-once")
def test_one_calm_load_and_one_spike():
    check_calm(92)
    assert shortfalls_of(check_spike(1)) == []


@pytest.mark.parametrize(
    "seed", [928065, 928188], ids=["a stall of other work", "a reminder that waits"]
)
def test_other_work_does_not_delay_a_burst_on_a_free_loop(seed):
    check_calm(seed)


@pytest.mark.parametrize("seed", [1500021, 1500224])
def test_a_first_batch_that_computes_after_a_wait_is_measured(seed):
    assert shortfalls_of(check_spike(seed)) == []


def test_the_loads_of_cheap_calls_do_not_pay_for_a_spike():
    assert shortfalls_of(check_spike(920047)) == []


def test_a_full_batch_of_a_calm_round_grows_only_by_work_that_has_ended():
    assert play(draw_spike(1600116)).longest_pause < 2


def test_a_spike_breaks_the_laws_without_admission():
    load = draw_spike(1)
    breaches = shortfalls_of(measures_of_spike(load, play_without_admission(load)))
    assert {"goodput", "pause"} <= {text.partition(":")[0] for text in breaches}


@pytest.mark.parametrize("number", range(PROGRAMS))
def test_a_program_does_as_well_as_without_admission(number, sim_seed):
    check_program(schedule_seeds(sim_seed, PROGRAMS)[number])


@pytest.mark.parametrize("seed", [45, 27, 32, 44])
def test_programs_in_which_an_idle_host_hung_a_fan_out(seed):
    check_program(seed)


def test_a_program_breaks_the_law_if_batches_are_small_and_rare(monkeypatch):
    monkeypatch.setattr("clusterkit.entities.admission.pace.GROWTH", 0)
    monkeypatch.setattr("clusterkit.entities.admission.admission.TICK", 0.5)
    with pytest.raises(AssertionError, match=r"failed: scene|late: scene"):
        check_program(45)


@pytest.mark.parametrize("number", range(CALM_LOADS))
def test_a_host_that_has_room_makes_nothing_wait(number, sim_seed):
    """Unlike the programs, these loads have slow stores, hooks, reads and sagas of many steps."""
    check_calm(schedule_seeds(sim_seed, CALM_LOADS)[number])


@pytest.mark.parametrize("number", range(SPIKES))
def test_a_spike_loses_and_repeats_no_work(number, sim_seed):
    check_spike(schedule_seeds(sim_seed, SPIKES)[number])


@pytest.mark.parametrize("number", range(MIXES))
def test_a_mix_loses_and_repeats_no_work(number, sim_seed):
    check_mix(schedule_seeds(sim_seed, MIXES)[number])


def test_a_flood_of_uploads_loses_and_repeats_no_work(sim_seed):
    check_uploads(sim_seed)


@pytest.mark.parametrize("check", [check_spike, check_mix, check_uploads])
@pytest.mark.release  # it repeats the checks above on many seeds
def test_an_overloaded_host_answers_and_shares_its_loop_in_the_median(check):
    with GOES_ON:
        assert shortfalls_in_median(map(check, range(SEEDS))) == []


@pytest.mark.parametrize(("low", "holds"), [(4, True), (5, False)])
def test_the_median_excuses_only_a_minority_of_the_seeds_with_a_demand(low, holds):
    pairs = [(0.1, 0.6)] * low + [(0.9, 0.8)] * (9 - low) + [(1, 0)] * 9
    assert (not shortfalls_in_median({"goodput": pair} for pair in pairs)) == holds


FOUND = {
    "calls beside a fan-out": 1,
    "a flood from a host's views": 41,
    "timers beside open calls": 302,
    "direct calls beside a fan-out of chains": 1031,
    "a flood of concurrent chains": 110,
    "posts beside a flood of chains": 108,
    "a flood of nested concurrent calls from another host": 920002,
    "sagas beside a few open calls from the host itself": 920230,
    "reminders beside chains whose ends hid the next batch": 926061,
    "cheap chains beside a flood": 927023,
    "posts and cheap chains beside calls that never wait": 927108,
    "a hop that computes between two waits": 927143,
    "new chains beside a full round of open ones": 928130,
    "cheap chains that share a turn with a flood": 950006,
    "chains whose first hops only wait": 950153,
}


@pytest.mark.parametrize("seed", FOUND.values(), ids=list(FOUND))
def test_mixes_that_have_found_a_fault(seed):
    assert shortfalls_of(check_mix(seed)) == []


@pytest.mark.parametrize("seed", [920101, 922008])
def test_inner_calls_pass_a_full_batch_that_awaits_them(seed):
    """The goodput of one mix differs by up to 0.2 between schedules, so three are played."""
    mixes = [replace(draw_mix(seed), seed=seed + more) for more in range(3)]
    shares = [measures_of_mix(mix, play_mix(mix))["goodput"][0] for mix in mixes]
    assert mean(shares) >= 0.75
