"""A real server whose password changes: each new login has the present one, or is logged."""

import asyncio  # noqa: TID251 - one test runs on that front
import logging
import os
import subprocess
import sys
import threading
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio

from clusterkit import aio, blocking
from clusterkit.errors import ConfigError, StoreDown
from clusterkit.store.engine import LoginFailed, Unavailable
from clusterkit.store.location import parse_location
from clusterkit.store.postgres import password
from clusterkit.store.postgres.primary import Primary, _start_thread
from clusterkit.store.setup.check import check_offline
from tests.store.nodes import node_with
from tests.store.pgbouncer import PgBouncer
from tests.store.postgres import Postgres, _template, find_programs

FUNCTION = f"&password_function={__name__}:token"
SECRET = "s3cret"


def token():
    raise NotImplementedError("each test sets its own")


async def async_token():
    return SECRET


class Vault:
    """Knows the password of the user `app`, which has the characters of a cloud's token."""

    def __init__(self, server):
        self.server, self.url = server, server.url(user="app")
        self.url += f"&prefix={server.fresh_name()}_"
        self.threads = []
        self.rotate()

    def rotate(self):
        self.now = f"{SECRET}:5432/?A=b&c=%2F {self.server.fresh_name()}"
        self.server.execute(f"alter role app login password '{self.now}'")

    def token(self):
        self.threads.append(threading.current_thread().name)
        return self.now


@pytest.fixture(scope="module")
def server(postgres_server):
    programs = find_programs()
    with Postgres(programs, template=_template(programs)) as server:
        server.execute("create role app; grant all on schema public to app")
        rules = "local all app scram-sha-256\nlocal all postgres trust\n"
        rules += "local replication postgres trust\n"
        (server.data / "pg_hba.conf").write_text(rules)
        server.restart()
        yield server


@pytest.fixture
def vault(server, monkeypatch, caplog):
    caplog.set_level(logging.DEBUG)
    vault = Vault(server)
    use(monkeypatch, vault.token)
    yield vault
    records = caplog.get_records("call")
    assert SECRET not in repr([vars(record) for record in records])


def use(monkeypatch, function):
    monkeypatch.setitem(globals(), "token", function)


def failures(caplog):
    lines = [
        r for r in caplog.records if getattr(r, "event", "") == "store_login_failed"
    ]
    assert all(line.levelno == logging.WARNING for line in lines)
    return [line.fields["error"] for line in lines]


def cut(server):
    server.execute(
        "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'app'"
    )
    server.wait_for(
        "select where 'app' not in (select usename::text from pg_stat_activity where usename is not null)"
    )


async def until(condition):
    with trio.fail_after(60):
        while not condition():
            await trio.sleep(0.01)


async def test_each_kind_of_connection_gets_the_present_password(vault, caplog):
    server = vault.server
    dead_first = vault.url.replace("host=", f"host={server.data},")
    async with node_with(dead_first + FUNCTION) as node:
        database, heard = node.store.database(), []
        vault.rotate()
        await database.run_alone(lambda t: t.execute("select 1"))
        vault.rotate()
        database.listen("news", heard.append)
        notify = f"notify {database.location.prefix}notice, 'news x'"
        await until(lambda: server.execute(notify) or heard)
        vault.rotate()
        await trio.to_thread.run_sync(database._engine._primary._sever_lost)  # a probe
        vault.rotate()
        server.restart()
        version = await node.store.save("k", "a", 0, 1)
        assert await node.store.load("k", "a") == (version, 1)
    assert set(vault.threads) == {"clusterkit store"}
    assert failures(caplog) == []


@pytest.mark.parametrize("front", ["asyncio", "blocking"])
def test_other_fronts(vault, front):
    options = {"port": 0, "cookie": "test", "store": vault.url + FUNCTION}

    async def main():
        async with aio.create_cluster("a", **options) as node:
            vault.rotate()
            cut(vault.server)
            assert await node.store.save("k", "a", 0, 1)

    if front == "asyncio":
        asyncio.run(main())
    else:
        with blocking.create_cluster("a", **options) as node:
            vault.rotate()
            cut(vault.server)
            assert node.store.save("k", "a", 0, 1)
    assert len(vault.threads) > 1
    assert set(vault.threads) == {"clusterkit store"}


STARTS_IN_ITS_IMPORT = """
import os
from clusterkit import blocking
def token(): return os.environ["TOKEN"] + "\\n"
if "STORE" in os.environ:
    with blocking.create_cluster("a", port=0, cookie="t", store=os.environ["STORE"]):
        print("ok")
"""


def test_a_command_and_a_module_that_is_being_imported_find_the_function(
    vault, tmp_path
):
    (tmp_path / "shop.py").write_text(STARTS_IN_ITS_IMPORT)
    url = f"{vault.url}&password_function=shop:token"
    command = ["-P", "-m", "clusterkit", "store", "check", url]
    for words, more in (command, {}), (["-c", "import shop"], {"STORE": url}):
        environment = os.environ | {"TOKEN": vault.now} | more
        said = subprocess.check_output(
            [sys.executable, *words], cwd=tmp_path, env=environment, timeout=60
        )
        assert said.startswith((b"ok", b'{"ok": true'))


@pytest.mark.parametrize(
    ("change", "remedy"),
    [
        ("password 'next'", "a password_function or passfile"),
        ("nologin", "let this user log in"),
    ],
)
async def test_a_refusal_is_logged_while_an_older_connection_works(
    vault, caplog, change, remedy
):
    vault.server.execute(f"alter role app password '{SECRET}'")
    async with node_with(vault.url.replace("app@", f"app:{SECRET}@")) as node:
        vault.server.execute(f"alter role app {change}")
        database = node.store.database()
        for _ in range(2):
            with pytest.raises(LoginFailed):
                await database.run_alone(print)
        assert await node.store.save("k", "a", 0, 1)
    [error] = failures(caplog)
    assert remedy in error


async def test_each_login_reads_the_passfile(vault, tmp_path):
    file = tmp_path / "pgpass"
    file.touch(0o600)

    def write():
        file.write_text("*:*:*:app:" + vault.now.replace(":", "\\:"))

    write()
    async with node_with(f"{vault.url}&passfile={file}") as node:
        vault.rotate()
        write()
        cut(vault.server)
        assert await node.store.save("k", "a", 0, 1)
        file.chmod(0o644)
        with pytest.raises(LoginFailed, match=r"no password supplied.*passfile"):
            await node.store.database().run_alone(print)


async def test_a_pooler_gets_the_password(vault, pgbouncer_program, caplog):
    rules = vault.server.data / "pg_hba.conf"
    with PgBouncer(
        pgbouncer_program, vault.server, auth_type="hba", auth_hba_file=rules
    ) as pooler:

        def tell_pooler():
            pooler.stop()
            (pooler.folder / "users").write_text(
                f'"app" "{vault.now}"\n"postgres" ""\n'
            )
            pooler.start()

        tell_pooler()
        url = vault.url.replace(str(vault.server.folder), str(pooler.folder))
        async with node_with(url + FUNCTION) as node:
            vault.rotate()
            with pytest.raises(LoginFailed, match="passfile"):
                await node.store.database().run_alone(print)
            tell_pooler()
            assert await node.store.save("k", "a", 0, 1)


def raises():
    raise SystemExit(SECRET)


async def test_a_start_raises_the_cause(vault, monkeypatch, caplog):
    use(monkeypatch, raises)
    with pytest.raises(StoreDown, match="raised SystemExit") as raised:
        async with node_with(vault.url + FUNCTION, timeout=2):
            pass
    assert SECRET not in str(raised.value)
    assert failures(caplog) == []


@pytest.mark.parametrize(
    ("mistake", "text"),
    [
        (raises, "raised SystemExit"),
        (lambda: (SECRET, 3600), "returned a tuple"),
        (lambda: f"{SECRET}\0\ud800", "one line of text"),
    ],
)
async def test_a_function_that_fails_for_a_while(
    vault, monkeypatch, caplog, mistake, text
):
    functions = [vault.token]
    use(monkeypatch, lambda: functions[-1]())
    async with node_with(vault.url + FUNCTION) as node, trio.open_nursery() as nursery:
        functions.append(mistake)
        cut(vault.server)
        nursery.start_soon(node.store.save, "k", "a", 0, 1)
        await until(lambda: failures(caplog))
        functions.append(vault.token)
    assert text in failures(caplog)[0]


@pytest.mark.parametrize("hangs", [False, True])
def test_a_slow_call_serves_a_later_login_and_a_hung_one_is_replaced(
    monkeypatch, hangs
):
    calls, go = [], threading.Event()

    def slow():
        calls.append(number := len(calls))
        assert number or go.wait(60)
        return str(number)

    use(monkeypatch, slow)
    source = password.Password(f"{__name__}:token", _start_thread)
    while len(calls) < 1:
        with pytest.raises(LoginFailed, match="raise store_timeout"):
            source.get(0.01)
    if hangs:
        monkeypatch.setattr(password, "STALE", 0)
    else:
        go.set()
    assert [source.get(60), source.get(60)] == (["1", "2"] if hangs else ["0", "1"])
    go.set()


def test_a_function_that_always_hangs_takes_few_threads(monkeypatch):
    def log_in(at):
        clock.monotonic = lambda: at
        with pytest.raises(LoginFailed, match="give it a timeout"):
            source.get(0)

    threads, clock = [], SimpleNamespace()
    monkeypatch.setattr(password, "time", clock)
    use(monkeypatch, lambda: SECRET)
    source = password.Password(f"{__name__}:token", threads.append)  # none of them runs
    for number in range(1, 3000):  # a day
        log_in(31 * number)
        assert number > password.PROMPT_SUCCESSORS or len(threads) == number
    assert len(threads) < 20
    threads.pop()()
    threads.clear()
    for number in range(
        3000, 3003
    ):  # that result is too old, and the count begins anew
        log_in(31 * number)
    assert len(threads) == 3


@pytest.mark.parametrize(
    ("place", "text"),
    [
        (f"{__name__}%3Atoken", None),
        (SECRET, "not module:function"),
        ("", "not module:function"),
        ("nowhere:token", "No module named"),
        (f"{__name__}:tokken", "no attribute"),
        (f"{__name__}:SECRET", "plain def"),
        (f"{__name__}:async_token", "plain def"),
    ],
)
def test_a_wrong_name_is_refused_before_any_login(place, text):
    with pytest.raises(ConfigError, match=text) if text else nullcontext() as raised:
        check_offline(parse_location(f"postgresql:///db?password_function={place}"))
    assert raised is None or SECRET not in str(raised.value)


async def test_a_standby_is_not_blamed_on_the_password(vault, monkeypatch):
    monkeypatch.setenv("PGSERVICEFILE", str(file := vault.server.folder / "services"))
    file.write_text("[db]\n")  # with a service, libpq itself refuses a standby
    with Postgres(vault.server.programs, primary=vault.server) as standby:
        for wanted in ("any", "primary", "read-write"):
            url = f"{standby.url(user='app')}{FUNCTION}&target_session_attrs={wanted}"
            primary = Primary(parse_location(f"{url}&service=db"), 30)
            with pytest.raises(Unavailable, match=r"standby|read-only") as caught:
                primary.connect()
            assert caught.type is Unavailable
