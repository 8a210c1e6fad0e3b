"""`limits pause` and `limits resume`."""

import logging
from dataclasses import replace

import pytest
import trio

from clusterkit import Config, Rejected
from clusterkit.cli.commands.execution import perform_once
from clusterkit.cli.destination import destination
from clusterkit.cli.output.printer import Output
from clusterkit.cli.parsing.parser import parse
from clusterkit.errors import ClusterError, WrongCookie
from clusterkit.names import Address
from clusterkit.store.limits.rows import digest
from tests.durable.inspection.listing import shown, start, typed
from tests.durable.tasks.sagas import events, once
from tests.operation.cli.busy_limit import SMTP, busy
from tests.operation.cli.listings import Guard, cells


async def pauses(sim):
    [limit] = (await typed(sim, "limits"))["limits"]
    return limit["paused"], limit["paused_keys"]


@once
async def test_each_change_says_what_it_has_done_and_what_is_paused(sim):
    await busy(sim)
    for line, said, paused in (
        ("pause smtp bolt", "paused; steps running: 1, waiting: 2", "1 key"),
        ("pause smtp bolt", "it was paused already", "1 key"),
        ("resume smtp", "it was not paused", "1 key"),
        ("pause smtp", "paused; steps running: 2, waiting: 3", "all, 1 key"),
        ("pause smtp Bolt", "paused; no step uses it now", "all, 2 keys"),
        ("resume smtp Bolt", "resumed; the whole limit is still paused", "all, 1 key"),
        ("resume smtp", "resumed; steps running: 2", "1 key"),
        ("pause idle --yes", "paused; no step uses it now", "all"),
    ):
        first, _, _, row = cells(await shown(sim, f"limits {line}"))
        assert first.startswith(said)
        assert row.endswith(f"|{paused}")
    assert "bolt|0 s ago" in cells(await shown(sim, "limits show smtp"))
    assert "idle|0|0|-|-|-|all" in cells(await shown(sim, "limits"))


@once
async def test_a_key_behind_the_option_for_the_cookie_gets_the_right_spelling(sim):
    async def shell(line):
        request = parse(line.split())
        to = replace(
            destination(request.options, print),
            address=Address(node.host, node.port),
            transport=sim.network.host("tool"),
        )
        await perform_once(request, to, Output())

    node = await busy(sim)
    for line, text in {
        "pause smtp": "write `limits pause smtp KEY`. --key gives the cookie",
        "resume smtp": "write `limits resume smtp KEY`",
        "show smtp": "write `limits show smtp --prefix KEY`",
        "pause smtp bolt": "^[^`]*cookie[^`]*$",
    }.items():
        with pytest.raises(WrongCookie, match=text) as caught:
            await shell(f"limits {line} --key acme")
        assert "acme" not in str(caught.value)
    assert await pauses(sim) == (False, 0)
    await shell("limits pause smtp --key simulated")
    assert await pauses(sim) == (True, 0)


@once
async def test_a_slip_pauses_nothing(sim):
    await busy(sim)
    for line, cause in {
        "pause smpt": "neither in use nor paused",
        "resume smpt": "neither in use nor paused",
        "pause smtp[bolt]": "neither in use nor paused",
        "pause": "which limit",
        "pause smtp ''": "the key is empty",
        "pause smtp 'bolt\r'": "control characters",
        "pause smtp --prefix b": "no --prefix",
        "show smtp bolt": "--prefix KEY",
    }.items():
        with pytest.raises(ClusterError, match=cause):
            await typed(sim, f"limits {line}")
    assert await pauses(sim) == (False, 0)


@pytest.mark.parametrize("guarded", ["a", "b"])
@once
async def test_middleware_of_the_host_or_the_connected_node_refuses(sim, guarded):
    guards = {"a": Guard(), "b": Guard()}
    node = await busy(sim, middleware=[guards["a"]])
    await start(sim, "b", middleware=[guards["b"]])
    await trio.sleep(2)  # until it knows the host
    await node.pause_limit(SMTP["bolt"])
    for action, key in ("pause", ""), ("resume", "bolt"):
        guards[guarded].refused = (
            f"inspect:{action}_limit" if guarded == "a" else "call"
        )
        with pytest.raises(Rejected, match="not for outsiders"):
            await typed(sim, f"limits {action} smtp {key}", at="b")
    assert await pauses(sim) == (False, 1)


@pytest.mark.parametrize(
    "options", [{"secret": True}, {"config": Config(show_values=False)}]
)
@once
async def test_the_log_names_the_operator_and_nothing_a_hidden_key(
    sim, caplog, options
):
    await busy(sim, **options)
    caplog.set_level(logging.DEBUG, "clusterkit")
    lines = "pause smtp bolt", "show smtp", "list", "resume smtp bolt"
    results = [await typed(sim, f"limits {line}") for line in lines]
    assert "bolt" not in repr(results) + caplog.text
    assert len(events(caplog, "command")) == 2
    changes = events(caplog, "limit_paused", "limit_resumed")
    assert ["@" in line.fields["user"] for line in changes] == [True, True]


@pytest.mark.parametrize("paused", ["bolt", digest("smtp", "bolt")])
@once
async def test_a_listed_digest_stands_for_its_secret_key(sim, paused):
    node = await busy(sim, secret=True)
    await typed(sim, f"limits pause smtp {paused}")
    await typed(sim, "tasks cancel --of order/a1")
    await typed(sim, "tasks cancel --of order/b1")
    await trio.sleep(6)
    assert (await node.limit_usage(SMTP["bolt"])).running == 0
    [listed] = (await typed(sim, "limits show smtp"))["pauses"]
    await typed(sim, f"limits resume smtp {listed['limit_key']}")
    await trio.sleep(6)
    assert (await node.limit_usage(SMTP["bolt"])).running == 1
