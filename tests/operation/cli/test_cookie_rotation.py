"""`cookies`, `reload` and `cookie rotate`: change the cluster's cookie step by step."""

from __future__ import annotations

import shlex
from functools import partial

import pytest

from clusterkit.cluster.cookies.lookup import cookies_in
from tests.waiting import until


@pytest.fixture
def files(home, monkeypatch):
    """Write a cookie file with the given cookies; the variable is not set."""
    monkeypatch.delenv("CLUSTERKIT_COOKIE")

    def write(name, *cookies, mode=0o600):
        path = home / name
        path.write_text("".join(f"{cookie}\n" for cookie in cookies))
        path.chmod(mode)
        return path

    return write


@pytest.fixture
async def two(start_node, files):
    """foo and bar in one ring, each with its own cookie file; foo's is at home."""
    async with (
        start_node("foo", cookie=files(".clusterkit.cookie", "old")) as foo,
        start_node("bar", cookie=files("bar.cookie", "old")) as bar,
    ):
        await foo.meet(bar.address)
        await until(lambda: bar.ring.is_defined("foo"))
        yield foo, bar


@pytest.fixture
def at_foo(cli, two):
    return partial(cli, "-p", two[0].port)


def copy(foo, bar):
    bar.cookies.file.write_bytes(foo.cookies.file.read_bytes())


async def test_cookies_shows_fingerprints_of_each_member(at_foo, two):
    ran = await at_foo("cookies")
    assert [row["node"] for row in ran.data] == ["bar", "foo"]
    assert [row["accepts"] for row in ran.data] == [two[0].cookies.fingerprints()] * 2
    assert ran.data[0]["file"] == str(two[1].cookies.file)
    assert "old" not in ran.out


@pytest.mark.usefixtures("time_to_connect")
async def test_cookies_lists_members_that_do_not_answer(at_foo, two):
    await two[0].gossip.insert("gone@127.0.0.1:1")
    row = (await at_foo("cookies", "--timeout", "0.5")).data[-1]
    assert (row["node"], row["accepts"]) == ("gone", None)
    assert row["error"]


async def test_reload_makes_the_node_read_its_file_again(at_foo, two, files):
    files(".clusterkit.cookie", "old", "new")
    assert (await at_foo("reload")).data is None
    assert two[0].kernel.cookies == [b"old", b"new"]
    assert two[1].kernel.cookies == [b"old"]


async def test_reload_reports_an_error_in_the_file(at_foo, two, files):
    files(".clusterkit.cookie", "old", "new", mode=0o640)
    file = files("tool.cookie", "old")
    ran = await at_foo("reload", "--cookie-file", file)
    assert (ran.status, ran.code) == (2, "config")
    assert "chmod 600" in ran.err
    assert two[0].kernel.cookies == [b"old"]


async def test_reload_all_names_the_members_that_failed(at_foo, two, files):
    files("bar.cookie", "old", "new", mode=0o640)
    files(".clusterkit.cookie", "old", "new")
    ran = await at_foo("reload", "--all")
    assert (ran.status, ran.code) == (1, "not_all_reached")
    assert "bar (others can read" in ran.err
    assert two[0].kernel.cookies == [b"old", b"new"]
    assert two[1].kernel.cookies == [b"old"]


async def test_an_unrelated_cookie_is_accepted_only_with_force(at_foo, two, files):
    file = files("tool.cookie", "old")
    files(".clusterkit.cookie", "another")
    ran = await at_foo("reload", "--cookie-file", file)
    assert (ran.status, ran.code) == (2, "config")
    assert (await at_foo("reload", "-f", "--cookie-file", file)).data is None
    assert two[0].kernel.cookies == [b"another"]


async def test_a_rotation_step_by_step_on_two_machines(at_foo, two):
    foo, bar = two
    for step in (1, 2, 3):
        result = (await at_foo("cookie", "rotate")).data
        assert (result["step"], result["of"], result["done"]) == (step, 3, ["foo"])
        reason = f"still has other cookies ({bar.cookies.file})"
        assert result["waiting"] == {"bar": reason}
        again = f"then cluster-cli -p {foo.port} reload --all"
        assert result["next"].endswith(f"the cookie file of bar, {again}")
        early = await at_foo("cookie", "rotate")
        assert (early.status, early.code) == (1, "error")
        assert "bar still has other cookies" in early.err
        copy(foo, bar)
        assert (await at_foo("reload", "--all")).data is None
    assert foo.kernel.cookies == bar.kernel.cookies
    assert len(foo.kernel.cookies) == 1
    assert foo.kernel.cookies != [b"old"]
    assert foo.statistics().rejected == bar.statistics().rejected == {}


async def test_a_rotation_with_one_file_for_all(cli, start_node, files):
    shared = files(".clusterkit.cookie", "old")
    async with (
        start_node("foo", cookie=shared) as foo,
        start_node("bar", cookie=shared) as bar,
    ):
        await foo.meet(bar.address)
        shown = []
        for _ in range(3):
            ran = await cli("-p", foo.port, "cookie", "rotate", "--all", terminal=True)
            shown.append(ran.out.splitlines())
    assert [line for line, _ in shown] == [
        "step 1 of 3: the new cookie is accepted by bar, foo",
        "step 2 of 3: the new cookie is used for dialling by bar, foo",
        "step 3 of 3: the old cookie is refused by bar, foo",
    ]
    command = f"cluster-cli -p {foo.port} cookie rotate --all"
    assert [line.rpartition(": ")[2] for _, line in shown[:2]] == [command] * 2
    assert shown[-1][1] == "next: nothing: the rotation is over"
    (new,) = cookies_in(shared).cookies
    assert foo.kernel.cookies == bar.kernel.cookies == [new]


@pytest.mark.usefixtures("time_to_connect")
async def test_an_unreachable_member_blocks_a_step_without_force(at_foo, two):
    foo, _ = two
    await foo.gossip.insert("gone@127.0.0.1:1")
    ran = await at_foo("cookie", "rotate", "--timeout", "0.5")
    assert ran.status == 1
    assert "gone did not answer" in ran.err
    assert foo.kernel.cookies == [b"old"]
    ran = await at_foo("cookie", "rotate", "--force", "--timeout", "0.5")
    assert ran.data["step"] == 1
    assert set(ran.data["waiting"]) == {"bar", "gone"}


@pytest.mark.usefixtures("time_to_connect")
async def test_a_forced_step_on_all_members_succeeds_while_one_is_down(at_foo, two):
    await two[0].gossip.insert("gone@127.0.0.1:1")
    ran = await at_foo("cookie", "rotate", "--all", "--force", "--timeout", "0.5")
    assert (ran.status, ran.data["step"], ran.data["done"]) == (0, 1, ["foo"])
    assert "of bar, gone, then bring gone back, then" in ran.data["next"]


async def test_a_member_that_cannot_read_its_file_gets_the_blame(at_foo, two):
    two[1].cookies.file.chmod(0o640)
    ran = await at_foo("cookie", "rotate", "--all")
    assert ran.status == 1
    assert "not all members have confirmed it: not reloaded: bar (others" in ran.err


async def test_a_member_without_a_file_needs_a_restart(at_foo, two, start_node):
    async with start_node("baz", cookie="old") as baz:
        await two[0].meet(baz.address)
        ran = await at_foo("cookie", "rotate")
    assert "file of bar, then restart baz with a copy of" in ran.data["next"]


async def test_the_advice_works_beside_a_cookie_in_the_environment(
    at_foo, cli, two, monkeypatch
):
    monkeypatch.setenv("CLUSTERKIT_COOKIE", "old")
    for _ in range(3):
        advice = (await at_foo("cookie", "rotate")).data["next"]
        copy(*two)
        assert (await cli(*shlex.split(advice.partition("cluster-cli")[2]))).status == 0


async def test_a_file_that_the_node_does_not_use_is_not_changed(at_foo, files):
    other = files("other.cookie", "old", "another", "third")
    ran = await at_foo("cookie", "rotate", other)
    assert (ran.status, ran.code) == (2, "config")
    assert cookies_in(other).cookies == [b"old", b"another", b"third"]


async def test_a_step_that_the_node_failed_to_read_is_reported(at_foo, two, files):
    file = files("elsewhere.cookie", "old")
    two[0].cookies.file.chmod(0o640)
    ran = await at_foo("cookie", "rotate", file)
    assert ran.status == 1
    assert (
        "is at step 1 of 3, but the node did not read it again: others can" in ran.err
    )
    assert two[0].kernel.cookies == [b"old"]


async def test_the_cookie_itself_cannot_be_rotated(at_foo):
    ran = await at_foo("-a", "old", "cookie", "rotate")
    assert (ran.status, ran.code) == (2, "usage")
