"""Log lines about casts without an actor or handler, limited in number."""

from __future__ import annotations

import logging

import pytest
import trio

from clusterkit.errors import NoSuchActor
from clusterkit.runtime import registry
from clusterkit.runtime.drop_counts import CAST_SILENCE, MAX_KINDS, DropCounts
from tests.promises import Promise
from tests.unit.nodes import alone, pair, virtual
from tests.unit.servers import Counter
from tests.waiting import until


def logged(caplog):
    lines = [record.getMessage() for record in caplog.records]
    return [line for line in lines if line.startswith("cast_dropped ")]


async def settled():
    await trio.testing.wait_all_tasks_blocked()


@virtual
async def test_a_misspelt_cast_is_logged_once_a_minute(caplog):
    async with alone(actors={"counter": Counter}) as node:
        for _ in range(5):
            await node.cast("counter", "rest")
        await settled()
        (line,) = logged(caplog)
        assert line == (
            "cast_dropped actor=counter cast=rest peer=a "
            "error=\"Counter has no @cast handler 'rest'; did you mean reset? "
            'It has: reset"'
        )
        await trio.sleep(CAST_SILENCE)
        await node.cast("counter", "rest")
        await settled()
        assert logged(caplog)[1].endswith(" more=4")


@virtual
async def test_a_local_cast_to_an_unknown_actor_raises_and_is_logged(caplog):
    async with alone() as node:
        with pytest.raises(NoSuchActor, match="no actor 'conter' runs on a"):
            await node.cast("conter", "reset")
        with pytest.raises(NoSuchActor, match="no actor 'conter' runs on a"):
            node.cast_nowait("conter", "add", 1)
        assert logged(caplog) == [
            f"cast_dropped actor=conter cast={name} peer=a "
            "error=\"no actor 'conter' runs on a\""
            for name in ("reset", "add")
        ]


@Promise("lost-cast-leaves-trace")
@virtual
async def test_a_remote_cast_to_an_unknown_actor_is_logged_at_the_receiver(caplog):
    async with pair() as (a, b):
        await a.cast("conter@b", "reset")
        await until(lambda: logged(caplog))
        (line,) = logged(caplog)
        assert line == (
            "cast_dropped actor=conter cast=reset peer=a "
            "error=\"no actor 'conter' runs on b\""
        )
        assert b.statistics().unknown_casts == 1


@virtual
async def test_wrong_arguments_are_not_logged_for_every_cast(caplog):
    async with alone(actors={"counter": Counter}) as node:
        for _ in range(5):
            await node.cast("counter", "reset", 1)
        await settled()
        assert len(logged(caplog)) == 1


@virtual
async def test_a_cast_to_an_actor_that_has_stopped_is_only_logged(caplog):
    async with alone(actors={"counter": Counter}) as node:
        counter = node.ref(Counter, "counter")
        unnamed = await node.start(None, Counter)
        await node.stop("counter")
        await node.stop(unnamed.name)
        await counter.cast(Counter.reset)
        await unnamed.cast(Counter.reset)
        assert len(logged(caplog)) == 2


@virtual
async def test_former_names_are_forgotten_together(monkeypatch):
    monkeypatch.setattr(registry, "MAX_FORMER", 2)
    async with alone() as node:
        for name in ("one", "two", "three"):
            with pytest.raises(NoSuchActor):
                await node.cast("nobody", "reset")
            await node.start(name, Counter)
            if name != "one":
                await node.stop(name)
        await node.cast("nobody", "reset")


@virtual
async def test_abcast_drops_what_an_unknown_actor_would_get_on_every_node():
    async with pair(actors={"counter": Counter}) as (a, b):
        await a.abcast(["a", "b"], "counter", "reset")
        assert a.statistics().unknown_casts == 1
        assert b.statistics().unknown_casts == 0


def counts():
    return DropCounts("a", None, None, 1.0)


@virtual
async def test_the_number_of_remembered_names_is_bounded(caplog):
    dropped = counts()
    for number in range(2 * MAX_KINDS):
        dropped.log_cast("x", f"made up {number}", "evil", "no")
    assert repr(dropped._casts) == f"<LogThrottle kinds={MAX_KINDS}>"
    assert len(caplog.records) == MAX_KINDS


@virtual
async def test_a_long_name_makes_a_short_line(caplog):
    counts().log_cast("x", "y" * 100_000, "evil", "no")
    assert len(caplog.records[-1].getMessage()) < 400


@virtual
async def test_nothing_is_logged_below_the_level_of_the_logger(caplog):
    caplog.set_level(logging.CRITICAL, "clusterkit.actors")
    counts().log_cast("x", "y", "z", "no")
    assert caplog.records == []


@pytest.mark.parametrize(
    ("event", "why"), [("rest", "did you mean reset"), ("add", "is a call, not a cast")]
)
@virtual
async def test_a_cast_that_no_handler_takes_is_on_stderr_without_logging(
    event, why, monkeypatch, capsys
):
    monkeypatch.setattr(logging.getLogger(), "handlers", [])
    async with pair(actors={"counter": Counter}) as (a, _):
        await a.cast("counter@b", event, 1)
        await settled()
    printed = capsys.readouterr().err
    assert f"cast_dropped actor=counter cast={event} peer=a" in printed
    assert why in printed
