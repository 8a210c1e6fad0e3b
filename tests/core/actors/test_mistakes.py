"""A program sees the mistakes in its own code without configured logging, and in its tests."""

import logging
import subprocess
import sys
import warnings

import pytest
import trio

from clusterkit import GenServer
from clusterkit.structured_logging import MistakeFilter, log
from clusterkit.testing import simulate

PROGRAM = """
import trio
from clusterkit import create_cluster
from clusterkit.structured_logging import log

async def main():
    seeds = ["gone@127.0.0.1:1"]
    async with create_cluster("a", port=0, cookie="test", seeds=seeds) as node:
        for _ in range(3):
            log(logging.getLogger("clusterkit.actors"), logging.WARNING, "task_diverged")
        logging.getLogger("clusterkit.cluster").warning("member_down peer=b")

import logging
{configuration}
trio.run(main)
"""

TEST = """
import logging
from clusterkit import GenServer
from clusterkit.structured_logging import log
from clusterkit.testing import simulated

class Room(GenServer):
    def init(self):
        log(logging.getLogger("clusterkit.actors"), logging.WARNING, "task_diverged")

@simulated
async def test_it(sim):
    await sim.start("a", actors=dict.fromkeys("xyz", Room))
"""


async def makes_a_mistake(sim):
    class Room(GenServer):
        def init(self):
            log(
                logging.getLogger("clusterkit.actors"), logging.WARNING, "task_diverged"
            )

    await sim.start("a", actors=dict.fromkeys("xyz", Room), seeds=["gone@nowhere:7022"])
    await trio.sleep(60)


def python(*arguments, **options):
    command = [sys.executable, *arguments]
    return subprocess.run(
        command, capture_output=True, text=True, check=True, **options
    )


def events_printed(configuration):
    lines = python(
        "-c", PROGRAM.format(configuration=configuration)
    ).stderr.splitlines()
    return [line.split()[0] for line in lines]


def test_without_logging_a_mistake_is_printed_once_and_news_is_not():
    assert events_printed("") == ["task_diverged"]


def test_a_program_that_configures_logging_decides_itself():
    events = events_printed("logging.basicConfig(format='%(message)s')")
    assert (events.count("task_diverged"), events.count("member_down")) == (3, 1)
    assert events_printed("logging.getLogger('clusterkit').setLevel('ERROR')") == []


def test_a_mistake_passes_once_for_each_place_in_the_code():
    mistakes = MistakeFilter()

    def passes(**fields):
        record = logging.makeLogRecord({"event": "task_diverged", "fields": fields})
        return mistakes.filter(record)

    assert passes(entity="order/1", task="ship['a']")
    assert not passes(entity="order/2", task="ship['b']", more=3)
    assert not passes(entity="order/3", task="ship (child x of order/1)")
    assert passes(entity="order/1", task="bill")
    assert passes(entity="order/1", task="bill", error="another class")
    assert sum(passes(actor=f"session-{n}") for n in range(1000)) == 97


@pytest.mark.parametrize("action", ["always", "error"])
def test_a_simulation_warns_of_a_mistake_and_never_raises(action):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter(action)
        simulate(makes_a_mistake)
    [warning] = caught
    assert warning.category is RuntimeWarning
    assert str(warning.message).startswith("likely mistake: task_diverged")


def test_pytest_shows_the_mistake_of_a_test_that_passes(tmp_path):
    (tmp_path / "test_it.py").write_text(TEST)
    options = "-W", "error", "-p", "no:asyncio", "-p", "no:cacheprovider"
    output = python("-m", "pytest", *options, cwd=tmp_path).stdout
    assert "RuntimeWarning: likely mistake: task_diverged" in output
    assert "1 passed" in output


def test_a_simulation_does_not_hide_errors_from_a_program_without_logging():
    code = """
import logging
from clusterkit.testing import simulate

async def main(sim):
    logging.getLogger("clusterkit.actors").error("actor_crashed")

simulate(main)
"""
    assert python("-c", code).stderr == "actor_crashed\n"
