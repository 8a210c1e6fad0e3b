"""Feeds the targets with the corpus, and with a short run of the mutator."""

from __future__ import annotations

import subprocess
import sys
from collections import Counter

import pytest

from clusterkit.wire import messages as m

from . import targets
from .mutator import RECORDS, mutated
from .run import CORPUS, check_memory, corpus, feed, fuzz, inputs_wanted
from .targets import TARGETS

KEPT = [file for target in TARGETS for file in corpus(target)]


@pytest.mark.parametrize(
    "file", KEPT, ids=[str(file.relative_to(CORPUS)) for file in KEPT]
)
def test_inputs_of_the_corpus_pass(file):
    data = file.read_bytes()
    feed(file.parent.name, data)
    check_memory(file.parent.name, data)


@pytest.mark.timeout(120 + inputs_wanted() // 100)
@pytest.mark.parametrize("target", TARGETS)
def test_mutated_inputs_pass(target):
    fuzz(target, inputs_wanted())


def test_every_folder_of_the_corpus_belongs_to_a_target():
    assert {folder.name for folder in CORPUS.iterdir()} <= TARGETS.keys()


def test_an_input_depends_only_on_target_seed_and_number():
    again = "from tests.property.fuzz.mutator import mutated; print(mutated('session', 3, 4))"
    done = subprocess.run(
        [sys.executable, "-c", again], check=True, capture_output=True, text=True
    )
    assert done.stdout.strip() == repr(mutated("session", 3, 4))


def test_mutated_inputs_pass_authentication_often_enough(monkeypatch):
    """Otherwise a run would test little, as most inputs would be refused at once."""
    outcomes = {name: [] for name in ("listener", "dialer", "session")}
    greet, receive = targets._greet, targets.SessionRun.receive

    def greeted(*args):
        outcomes[name].append(greet(*args))
        return outcomes[name][-1]

    def heard(*args):
        outcomes[name].append(receive(*args))
        return outcomes[name][-1]

    monkeypatch.setattr(targets, "_greet", greeted)
    monkeypatch.setattr(targets.SessionRun, "receive", heard)
    for name in outcomes:
        for number in range(1000):
            feed(name, mutated(name, 0, number))
    for name in ("listener", "dialer"):
        states = Counter(state for _, state, _ in outcomes[name])
        assert states["up"] > 100, name
    received = [received for _, received, _ in outcomes["session"]]
    assert sum(number > 0 for number in received) > 500
    assert max(received) > 10
    assert {kind for kind, *_ in RECORDS} == set(m.FIELDS)
