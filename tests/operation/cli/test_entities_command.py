"""Entities on the command line: `entities`, `call`, `cast`, completion and settings."""

import re
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from clusterkit import Entity, call, cast, load_settings
from clusterkit.cli.prompt.completion import offers
from clusterkit.cli.prompt.known_names import KnownNames
from clusterkit.errors import BadArguments, ConfigError
from clusterkit.node import assembly
from tests.waiting import until

KEYS = ["a b", "a/b", "alice@example.com", "日本"]
CART = "tests.operation.cli.test_entities_command:Cart"


class Cart(Entity):
    total = 0

    @call
    async def add(self, n):
        self.total += n
        return [self.key, self.total]

    @cast
    async def put(self, n):
        self.total = n

    @cast
    async def hang(self):
        await trio.sleep_forever()


@pytest.fixture
async def bar(foo, start_node):
    async with start_node("bar", entities={"cart": Cart}) as node:
        await foo.meet(node.address)
        await foo.call(f"cart/{KEYS[0]}", "add", 0, timeout=30)
        yield node


async def test_entities_are_called_counted_and_listed(at_foo, bar):
    for key in KEYS:
        assert (await at_foo("cast", f"cart/{key}", "put", 5)).status == 0
        assert (await at_foo("call", f"cart/{key}", "add", 1)).data == [key, 6]
    data = (await at_foo("entities")).data
    assert [(r["kind"], r["node"], r["active"]) for r in data["kinds"]] == [
        ("cart", "bar", 4)
    ]
    assert data["keys"] == data["unanswered"] == []
    assert [r["key"] for r in (await at_foo("entities", "cart")).data["keys"]] == KEYS
    for _ in range(3):
        await at_foo("cast", "cart/日本", "hang")
    assert (await at_foo("cast", "cart/日本", "pot")).status == 1
    shown = await at_foo("entities", "cart", "--limit", 2, terminal=True)
    assert shown.out.splitlines()[-4:] == [
        "bar   running        2  日本",
        "bar   running        0  a b",
        "",
        "2 of 4 keys; --limit sets how many",
    ]


async def test_mistakes_are_errors_without_a_wait(at_foo, foo, bar):
    for line, text in {
        "call card/x add 1": "there are hosts for cart",
        "cast card/x put 1": "there are hosts for cart",
        "entities card": "there are hosts for cart",
        "entities cart --limit 5001": "1 to 5000",
        "call cart/x ad 1": "did you mean add?",
        "cast cart/y pot 1": "did you mean put?",
        "cast cart/y add 1": "not a cast",
        "cast cart/z put": "'n'",
        "call cart/ add 1": "it is empty",
    }.items():
        ran = await at_foo("--timeout", 3600, *line.split())
        assert ran.status != 0
        assert text in ran.err
    for query in (("entities", [], "x"), ("expect_entity_cast", 1, 2, 3)):
        with pytest.raises(BadArguments):
            await foo.call("_node@bar", *query)


async def test_stopped_and_failing_nodes_are_named(
    at_foo, foo, bar, start_node, monkeypatch
):
    monkeypatch.setattr(assembly, "answer_entity_queries", lambda *_: None)
    async with start_node("old", on_exit="stay") as old:
        await foo.meet(old.address)
        data = (await at_foo("entities")).data
        assert len(data["kinds"]) == 1
        assert "entities" in data["unanswered"][0]["error"]
    await until(lambda: foo.members.state("old") in ("left", "dead"))
    shown = await at_foo("entities", terminal=True)
    assert shown.status == 0
    assert "old is not counted: it is dead or stopped" in shown.out


async def test_kinds_and_their_handlers_are_completed(client, bar):
    names = KnownNames(
        SimpleNamespace(client=client, name="foo", to=SimpleNamespace(timeout=30))
    )
    await names._query(client)
    for line, words in {
        "entities ": ["cart"],
        "call ca": ["cart/"],
        "call cart/alice@": [],
        "call cart/alice@example.com ": ["add"],
        "cast 'cart/a b' p": ["put"],
        'call "cart/a b" ': ["add"],
        "call 'cart/a ": [],
    }.items():
        assert [offer.word for offer in offers(line, names.snapshot)] == words


@pytest.mark.parametrize(
    ("table", "place", "text"),
    [
        ("entities", CART, ""),
        ("entities", f"{CART}s", "did you mean"),
        ("entities", "clusterkit:GenServer", "subclass of clusterkit.Entity"),
        ("entities", "shop", "is not [kind=]module:Class"),
        ("actors", CART, "under [entities]"),
    ],
)
async def test_config_check_imports_the_classes(cli, tmp_path, table, place, text):
    file = tmp_path / "node.toml"
    file.write_text(f'name = "a"\n[{table}]\ncart = "{place}"\n')
    ran = await cli("config", "check", file)
    assert ran.status == (2 if text else 0)
    assert text in ran.err


def test_a_program_gets_the_classes_from_the_environment(monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_NAME", "a")
    monkeypatch.setenv("CLUSTERKIT_ENTITIES", "cart=clusterkit:Entity")
    assert load_settings().options["entities"] == {"cart": Entity}


async def test_run_hosts_entities(process, cli):
    entities = ["--entity", f"cart={CART}", "--entity", f"{HERE}:Named"]
    with process("run", "a", "--port", 0, *entities) as node:
        node.read_line()
        assert (await cli("-p", node.port, "call", "named/y", "add", 2)).data == [
            "y",
            2,
        ]
        assert (await cli("-p", node.port, "call", "cart/x", "add", 1)).data == ["x", 1]


class Named(Cart, kind="named"):
    pass


class Twin(Named):
    pass


PARTIAL = partial(Named)
HERE = "tests.operation.cli.test_entities_command"


@pytest.mark.parametrize(
    ("places", "text"),
    [
        ([f"{HERE}:Named", f"{HERE}:Twin"], "both have the kind 'named'"),
        ([f"named={CART}", f"{HERE}:Named"], "both have the kind 'named'"),
        ([CART], 'Cart(Entity, kind="cart")'),
        ([f"{HERE}:Name"], f"entity ({HERE}:Name): "),
        (["clusterkit:GenServer"], "subclass of clusterkit.Entity"),
        (["shop"], "'shop' is not [kind=]module:Class"),
    ],
)
async def test_list_of_classes_with_a_mistake(cli, tmp_path, places, text):
    file = tmp_path / "node.toml"
    file.write_text(f'name = "a"\nentities = {places}\n')
    ran = await cli("config", "check", file)
    assert (ran.status, text in ran.err) == (2, True), ran.err
    with pytest.raises(ConfigError, match=re.escape(text)):
        _ = load_settings(file).options


async def test_classes_name_their_kinds_in_settings(cli, monkeypatch):
    places = f"{HERE}:PARTIAL, other={HERE}:Twin"
    monkeypatch.setenv("CLUSTERKIT_NAME", "a")
    monkeypatch.setenv("CLUSTERKIT_ENTITIES", places)
    assert load_settings().options["entities"] == {"named": PARTIAL, "other": Twin}
    assert places in (await cli("config", "show", terminal=True)).out


def test_an_actor_still_needs_its_name():
    with pytest.raises(ConfigError, match="'shop:Cart' is not name=module:Class"):
        load_settings(name="a", actors=["shop:Cart"])
