"""What all commands have in common: their form, their help, their questions and status 0."""

import shlex

import pytest

from clusterkit import DurableEntity, call
from clusterkit.cli.entity import question
from clusterkit.cli.output.help_pages import overview, page
from clusterkit.cli.parsing.command_table import COMMANDS, GROUPS
from clusterkit.cli.parsing.parser import parse
from clusterkit.cli.prompt.completion import NOTHING_KNOWN, offers
from clusterkit.composition.commands import posts, reminders
from clusterkit.errors import Rejected, StoreDown
from clusterkit.node.commands import paging
from tests.operation.cli.listings import eventually

ACTIONS = [(name, word) for name in COMMANDS for word in COMMANDS[name].actions]


class Parcel(DurableEntity[int], kind="parcel"):
    @call
    async def spread(self, count):
        for _ in range(count):
            await self.ref.post(Parcel.refuse)

    @call
    def refuse(self):
        raise Rejected("no such street")


@pytest.fixture
async def foo(start_node, sqlite_url):
    async with start_node("foo", entities=[Parcel], store=sqlite_url) as node:
        yield node


@pytest.fixture
def set_aside(foo, at_foo):
    """Let `parcel/1` get some more failed posts, and wait until it has `total`."""

    async def states():
        return [post["state"] for post in (await at_foo("posts")).data["posts"]]

    async def make(count, total):
        await foo.entity(Parcel, "1").call(Parcel.spread, count)
        await eventually(states, lambda found: found == ["set_aside"] * total)

    return make


def test_each_command_is_in_one_group_and_the_everyday_ones_come_first():
    assert sorted(" ".join(GROUPS.values()).split()) == sorted(COMMANDS)
    assert overview(at_prompt=True).startswith("everyday:\n  show ")


def test_each_action_has_a_page_with_an_example_that_parses():
    for command in COMMANDS.values():
        named = [a for a in command.arguments if a.name == "action"]
        assert list(command.actions) == [word for a in named for word in a.words]
    for name, word in ACTIONS:
        row = parse([name, word, "--help"]).command
        assert page(row).startswith(f"usage: cluster-cli {name} {word}")
        assert parse(shlex.split(row.example[0])).values["action"] == word


async def test_the_page_of_an_action_has_only_its_options(cli):
    text = (await cli("help", "entity", "import")).out
    assert "--overwrite" in text
    assert "--prefix" not in text
    wrong = await cli("help", "entity", "imprt")
    assert wrong.status == 2
    assert "did you mean import?" in wrong.err
    assert [o.word for o in offers("help posts d", NOTHING_KNOWN)] == ["drop"]


def test_the_old_spelling_works():
    assert parse(["posts", "--to", "a"]).values == parse(["posts", "--of", "a"]).values


async def test_each_list_has_the_action_list(at_foo):
    for name in ("posts", "tasks", "limits", "reminders", "jobs", "locks"):
        assert (await at_foo(name, "list")).data == (await at_foo(name)).data


async def test_a_misspelt_kind_is_an_error(at_foo, foo):
    await foo.store.save_encoded("gone", "1", 0, b'{"version":1,"state":1}')
    for line in (
        "posts --of {}",
        "posts retry --of {}/2",
        "posts drop --of {}",
        "tasks --of {}",
        "tasks retry --of {}",
        "reminders --of {}",
        "entity list {} --prefix x",
        "entity delete {}/2 --yes",
    ):
        ran = await at_foo(*line.format("parcl").split())
        assert ran.status == 1, line
        assert "there are hosts for parcel" in ran.err
        assert (await at_foo(*line.format("gone").split())).status == 0, line


async def test_a_drop_of_reminders_can_be_repeated(at_foo):
    assert (await at_foo("reminders", "drop", "--of", "gone")).data["dropped"] == 0


async def test_a_change_of_posts_takes_all_pages(at_foo, set_aside, monkeypatch):
    await set_aside(6, 6)
    with monkeypatch.context() as patch:
        patch.setattr(paging, "PAGE", 2)
        assert len((await at_foo("posts", "retry", "--all")).data["posts"]) == 6
    await set_aside(0, 6)
    monkeypatch.setattr(paging, "PAGE", 2)
    one = (await at_foo("posts", "drop", "--all", "--limit", 1)).data
    assert one["after"] == one["posts"][0]["id"]
    rest = (await at_foo("posts", "drop", "--all")).data
    assert (len(rest["posts"]), rest["after"]) == (5, None)
    assert (await at_foo("posts")).data["posts"] == []


async def test_a_failure_between_pages_says_what_is_done(
    at_foo, set_aside, monkeypatch
):
    async def fail(*_):
        raise StoreDown("the disk is gone")

    async def change_once(*args):
        monkeypatch.setattr(posts.PostsCommand, "_change", fail)
        return await change(*args)

    await set_aside(3, 3)
    change = posts.PostsCommand._change
    monkeypatch.setattr(paging, "PAGE", 2)
    monkeypatch.setattr(posts.PostsCommand, "_change", change_once)
    ran = await at_foo("posts", "drop", "--all")
    assert (ran.status, len(ran.json["data"]["posts"])) == (1, 2)
    assert "only a part is done: the disk is gone" in ran.err


async def test_a_drop_of_reminders_goes_on_until_none_is_left(at_foo, monkeypatch):
    async def drop_one(self, kind, deadline):
        self._dropped = 1
        return next(is_done)

    is_done = iter([False, False, True])
    monkeypatch.setattr(reminders.RemindersCommand, "_drop_until", drop_one)
    data = (await at_foo("reminders", "drop", "--of", "gone")).data
    assert data == {"action": "drop", "dropped": 3, "more": False}


async def test_a_terminal_asks_before_each_deletion(at_foo, set_aside, monkeypatch):
    async def answer():
        return b"n\n"

    await set_aside(1, 1)
    monkeypatch.setattr(question, "has_terminal", lambda: True)
    monkeypatch.setattr(question, "_typed_line", answer)
    for line in (
        "entity delete parcel/1",
        "posts drop --all",
        "reminders drop --of gone",
        "tasks cancel --of parcel/1",
        "jobs reset mail",
    ):
        ran = await at_foo(*line.split())
        assert (ran.code, "[y/N]" in ran.err) == ("declined", True)
    assert "say which posts" in (await at_foo("posts", "drop")).err
    assert len((await at_foo("posts", "drop", "--all", "-y")).data["posts"]) == 1


async def test_show_tells_why_an_entity_is_stuck(at_foo, foo, set_aside):
    await set_aside(1, 1)
    listed = (await at_foo("posts", "--failed")).data["posts"]
    assert (await at_foo("show", "parcel/1")).data["posts"] == listed
    text = (await at_foo("show", "parcel/1", terminal=True)).out
    assert "Rejected: no such street" in text
    await foo.store.save_encoded("parcel", "2", 0, b'{"version":1,"state":"x"}')
    error = (await at_foo("entity", "show", "parcel/2")).data["error"]
    text = (await at_foo("show", "parcel/2", terminal=True)).out
    assert f"it cannot be loaded: {error}" in text
    assert "failed posts" not in text


async def test_find_points_to_the_list_of_a_kind(at_foo):
    ran = await at_foo("find", "parcel")
    assert ran.data[0]["id"] == "foo"
    assert "`entity list parcel`" in ran.err
    assert (await at_foo("find", "parc")).err == ""
    assert "`entity list`" in (await at_foo("find", "parcel", "city=Bonn")).err


async def test_a_removal_names_the_nodes_that_it_skips(at_foo):
    assert "bar was not a member" in (await at_foo("remove", "bar")).err
    err = (await at_foo("mremove", "foo", "bar")).err
    assert "foo is the connected node, and stays" in err
    assert "bar was not a member" in err
