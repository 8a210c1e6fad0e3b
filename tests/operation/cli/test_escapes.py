"""No command lets a name, a key, a reply or an error control the terminal."""

import json
import re
from contextlib import suppress

import pytest
import trio
from prompt_toolkit.document import Document

from clusterkit import Entity, GenServer, Rejected, call
from clusterkit.cli.parsing.command_table import COMMANDS
from clusterkit.cli.prompt.completion import NameSnapshot
from clusterkit.cli.prompt.line_editor import TableCompleter
from clusterkit.errors import RemoteFault
from tests.hostile_text import HOSTILE, READABLE, assert_is_only_text
from tests.operation.cli.terminals import terminal
from tests.waiting import TIMEOUT

KEY = "a\u202eb\u2028c"


class Shop(GenServer):
    intensity = (1000, 1.0)

    @call
    def crash(self):
        raise ValueError(HOSTILE)

    @call
    def refuse(self):
        raise Rejected(HOSTILE)

    @call
    def reply(self):
        return {HOSTILE: [HOSTILE, "\\n"]}


class Cart(Entity, Shop):
    pass


QUERIES = [
    *("inspect", "nodes", "ping", "get foo", "has foo", "weight foo", "weights"),
    *("members", "why foo", "state", "links", "actors", "tree", "entities cart"),
    *(f"find {KEY}", "ring", "cookies", "help", "exit", "config show"),
    *("call shop reply", "call shop refuse", "call shop crash", "cast shop crash"),
    *(f"call cart/{KEY} crash", f"show cart/{KEY}", "show odd"),
    *("services", "channels", "masters", "pause odd", "resume odd", "restart odd"),
    *("stop odd", "start odd"),
]
LIVE = {
    "watch": "ValueError.*\n",
    "top": r"ValueError: \\x1b",
    "trace shop": "ValueError.*\n",
    "actors --watch": r"Odd\\x1b",
}
NO_TEXT_OF_THE_CLUSTER = {
    *("join", "meet", "leave", "insert", "minsert", "update", "remove", "mremove"),
    *("bench", "reload", "run", "demo", "store", "cookie", "completion"),
}


@pytest.fixture
async def foo(start_node):
    odd = type(f"Odd{HOSTILE}", (GenServer,), {})
    actors = {"shop": Shop, "odd": odd}
    async with start_node("foo", actors=actors, entities={"cart": Cart}) as node:
        node.state.set(KEY, HOSTILE)
        node.services.advertise("search", HOSTILE)
        await node.call(f"cart/{KEY}", "reply")
        await crash(node)
        yield node


async def crash(node):
    with suppress(RemoteFault):
        await node.call("shop", "crash")


def test_each_command_is_walked():
    walked = {line.split(" ")[0] for line in (*QUERIES, *LIVE)}
    walked.add("posts")  # it needs a store; see test_posts_command.py
    walked.add("entity")  # likewise; see test_entity_command.py
    walked |= {"reminders", "jobs", "locks"}  # likewise; see test_lists.py
    walked |= {"limits"}  # see test_limits.py
    walked.add("tasks")  # likewise; see test_tasks.py
    assert walked | NO_TEXT_OF_THE_CLUSTER == set(COMMANDS)


async def test_text_of_the_cluster_is_escaped(at_foo):
    with_escapes = set()
    for line in QUERIES:
        ran = await at_foo(*line.split(" "), terminal=True)
        assert ran.status != 2, ran
        assert_is_only_text(ran.out + ran.err)
        if r"\u202e" in ran.out + ran.err:
            with_escapes.add(line.split(" ")[0])
    assert with_escapes >= {"state", "actors", "tree", "entities", "call", "services"}


async def test_typed_text_is_escaped(at_foo, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    typed = f"{HOSTILE}\udc80"
    lines = [[typed], ["cookie", "init", typed], ["config", "check", typed]]
    for command in COMMANDS.values():
        words = [typed] * max(1, len(command.arguments))
        lines += [[command.name, *words], [command.name, f"--{typed}"]]
    for line in lines:
        ran = await at_foo(*line, terminal=True)
        assert_is_only_text(ran.out + ran.err)


@pytest.mark.parametrize("form", [[], ["--json"]])
async def test_json_keeps_its_values(at_foo, form):
    ran = await at_foo("call", "shop", "reply", *form, terminal=True)
    assert_is_only_text(ran.out)
    assert (ran.data if form else json.loads(ran.out)) == {HOSTILE: [HOSTILE, "\\n"]}
    assert form or READABLE in ran.out


async def test_an_error_is_readable_on_stderr_and_whole_in_json(at_foo):
    ran = await at_foo("call", "shop", "refuse")
    assert_is_only_text(ran.out + ran.err)
    assert HOSTILE in ran.json["error"]["message"]
    assert READABLE in ran.err


async def test_an_unexpected_error_is_escaped(cli, monkeypatch):
    def fail(*_):
        raise ValueError(HOSTILE)

    monkeypatch.setattr("clusterkit.cli.main.parse", fail)
    ran = await cli("nodes")
    assert "Traceback" in ran.err
    assert_is_only_text(ran.err)


@pytest.mark.parametrize("line", LIVE)
async def test_live_views_are_escaped(foo, line):
    with terminal(foo, *line.split()) as tty:
        with trio.fail_after(2 * TIMEOUT):
            while not re.search(LIVE[line], tty.read()):  # `watch` is silent at first
                await crash(foo)
                await trio.sleep(0.2)
        assert not any(part in tty.read() for part in ("\x1b]0", "\x1b[8m", "\x9b"))
        assert not set(tty.read()) & set("\x07\x7f\x85\u202e\u2066\u2028")


def test_completion_offers_no_control_characters():
    handlers = {"call": ("add", f"a{HOSTILE}")}
    known = NameSnapshot(nodes={"bar": (HOSTILE, 1)}, actors={"shop": handlers})
    complete = TableCompleter(lambda: known).get_completions
    assert [c.text for c in complete(Document("call shop a"), None)] == ["add"]
    (node,) = complete(Document("get b"), None)
    assert_is_only_text(node.display_meta_text)
