"""Drawn loads keep the laws of admission. `load_laws.py` and `mix_laws.py` have them."""

import pytest

from tests.entities.overload.drawn_loads import draw_calm, draw_spike
from tests.entities.overload.drawn_mixes import draw_mix
from tests.entities.overload.load_laws import breaches_of_calm, breaches_of_spike
from tests.entities.overload.mix_laws import breaches_of_mix, measures_of_mix
from tests.entities.overload.mixed_services import play_mix
from tests.entities.overload.services import play, play_without_admission
from tests.marks import FULL, schedule_seeds
from tests.promises import STRICT, Promise

COMMAND = "python -m tests.entities.overload.comparison"

CALM_LOADS, SPIKES, MIXES = (6, 2, 2) if FULL else (3, 1, 1)
"""For each seed of the test run."""


NO_WAIT = Promise("A host with room begins work at once")
GOES_ON = Promise("An overloaded actor or host keeps answering at its capacity")


PROMISED = (
    "ran ",
    "never ended",
    "ended ",
    "member_down",
    "failed",
    "costly calls",
    "goodput",
    "recovery",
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


def check_spike(seed):
    load = draw_spike(seed)
    require(GOES_ON, breaches_of_spike(load, play(load)), seed, "spike")


def check_mix(seed):
    mix = draw_mix(seed)
    promise = NO_WAIT if mix.is_calm else GOES_ON
    require(promise, breaches_of_mix(mix, play_mix(mix)), seed, "mix")


@Promise("A host with room begins work at once")
@pytest.mark.long
def test_one_calm_load_and_one_spike():
    check_calm(92)
    check_spike(1)


@pytest.mark.long
@pytest.mark.parametrize(
    "seed", [928065, 928188], ids=["a stall of other work", "a reminder that waits"]
)
def test_other_work_does_not_delay_a_burst_on_a_free_loop(seed):
    check_calm(seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", [1500021, 1500224])
def test_a_first_batch_that_computes_after_a_wait_is_measured(seed):
    load = draw_spike(seed)
    assert breaches_of_spike(load, play(load)) == []


@pytest.mark.long
def test_the_loads_of_cheap_calls_do_not_pay_for_a_spike():
    load = draw_spike(920047)
    assert breaches_of_spike(load, play(load)) == []


@pytest.mark.long
def test_a_full_batch_of_a_calm_round_grows_only_by_work_that_has_ended():
    assert play(draw_spike(1600116)).longest_pause < 2


@pytest.mark.long
def test_a_spike_breaks_the_laws_without_admission():
    load = draw_spike(1)
    breaches = breaches_of_spike(load, play_without_admission(load))
    assert {"goodput", "pause"} <= {text.partition(":")[0] for text in breaches}


@pytest.mark.long
@pytest.mark.parametrize("number", range(CALM_LOADS))
def test_a_host_that_has_room_makes_nothing_wait(number, sim_seed):
    check_calm(schedule_seeds(sim_seed, CALM_LOADS)[number])


@pytest.mark.long
@pytest.mark.parametrize("number", range(SPIKES))
def test_a_host_answers_through_a_spike_and_recovers(number, sim_seed):
    check_spike(schedule_seeds(sim_seed, SPIKES)[number])


@pytest.mark.long
@pytest.mark.parametrize("number", range(MIXES))
def test_a_host_shares_its_loop_in_a_mix(number, sim_seed):
    check_mix(schedule_seeds(sim_seed, MIXES)[number])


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


@pytest.mark.long
@pytest.mark.release_cases
@pytest.mark.parametrize("seed", FOUND.values(), ids=list(FOUND))
def test_mixes_that_have_found_a_fault(seed):
    check_mix(seed)


@pytest.mark.long
@pytest.mark.release_cases
@pytest.mark.parametrize("seed", [920101, 922008])
def test_inner_calls_pass_a_full_batch_that_awaits_them(seed):
    mix = draw_mix(seed)
    assert measures_of_mix(mix, play_mix(mix))["goodput"][0] >= 0.75
