"""A crash is one record with its exception, and its text cannot forge a line."""

import ast
import json
import logging
import traceback
from contextlib import suppress
from pathlib import Path

import pytest
import trio

import clusterkit
from clusterkit import Entity, GenServer, Middleware, call, cast
from clusterkit.cli.run.log_lines import LineFormatter
from clusterkit.errors import ClusterError
from clusterkit.json_logs import JsonFormatter
from clusterkit.structured_logging import log
from clusterkit.testing import simulated
from clusterkit.text.tracebacks import MAX_TRACEBACK, escaped_traceback
from tests.hostile_text import FORGED, HOSTILE, READABLE, assert_is_only_text
from tests.waiting import until

scenario = simulated(seeds=[0])
logger = logging.getLogger("clusterkit.test")


def fail(*_):
    raise ValueError(HOSTILE)


class Shop(GenServer):
    @call
    async def buy(self):
        fail()

    @call
    def plain(self):
        fail()

    @call(concurrent=True)
    async def beside(self):
        fail()

    @cast
    async def later(self):
        self.send_after(1, "now")

    async def handle_info(self, message):
        fail()

    @call
    def strange(self):
        return object()


class Closing(GenServer):
    async def terminate(self, reason):
        fail()


class Accounts(Shop):
    __clusterkit_secret__ = {"buy"}


class Cart(Entity):
    @call
    async def begin(self):
        await self.remind("r", after=1)

    async def handle_reminder(self, reminder):
        fail()


class Unborn(Entity, Shop):
    async def init(self):
        fail()


class Undumpable(Entity, Shop):
    @call
    def works(self):
        pass

    def dump(self):
        fail()

    def load(self, value):
        pass


class Broken(Middleware):
    def incoming(self, message):
        if message.event == "strange":
            fail()


async def dump(node):
    await node.cast("undumpable/1", "later")
    await trio.sleep(0.1)
    await node.call("undumpable/1", "works")  # which gets the error


async def channel(node):
    node.channels.join("news", fail)
    await node.channels.send("news", 1)


async def service(node):
    node.services.setup("mail", fail)
    node.services.advertise("mail")


async def job(node):
    node.once("mail", fail, attempts=1)


CRASHES = {
    "call": (lambda n: n.call("shop", "buy"), "actor_crashed", "shop", "buy"),
    "plain": (lambda n: n.call("shop", "plain"), "actor_crashed", "shop", "plain"),
    "beside": (lambda n: n.call("shop", "beside"), "actor_crashed", "shop", "beside"),
    "timer": (
        lambda n: n.cast("shop", "later"),
        "actor_crashed",
        "shop",
        "handle_info",
    ),
    "terminate": (lambda n: n.stop("closing"), "actor_crashed", "closing", "terminate"),
    "init": (lambda n: n.call("unborn/1", "buy"), "actor_crashed", "unborn/1", "init"),
    "reminder": (
        lambda n: n.call("cart/1", "begin"),
        "actor_crashed",
        "cart/1",
        "handle_reminder",
    ),
    "hook": (
        lambda n: n.call("shop", "strange"),
        "middleware_failed",
        "shop",
        "strange",
    ),
    "dump": (dump, "dump_failed", None, None),
    "channel": (channel, "channel_handler_failed", None, None),
    "service": (service, "service_failed", None, None),
    "job": (job, "job_failed", None, None),
}


def errors(caplog):
    return [record for record in caplog.records if record.levelno >= logging.ERROR]


@pytest.mark.parametrize("place", CRASHES)
@scenario
async def test_a_crash_is_one_record_with_its_exception(sim, caplog, place):
    act, event, actor, handler = CRASHES[place]
    node = await sim.start(
        "foo",
        store="app.db",
        actors={"shop": Shop, "closing": Closing},
        entities={"cart": Cart, "unborn": Unborn, "undumpable": Undumpable},
        middleware=[Broken()],
    )
    with suppress(ClusterError):
        await act(node)
    await until(lambda: errors(caplog))
    record, *later = errors(caplog)
    assert (record.event, record.msg) == (event, f"{event} %s")
    assert record.exc_info[1].args == (HOSTILE,)
    assert (record.fields.get("actor"), record.fields.get("handler")) == (
        actor,
        handler,
    )
    assert all(hasattr(other, "event") for other in later)
    assert HOSTILE in json.loads(JsonFormatter().format(record))["exception"]
    assert_is_only_text(logging.Formatter(logging.BASIC_FORMAT).format(record))


@scenario
async def test_the_frames_of_a_secret_handler_are_logged_only_as_text(sim, caplog):
    node = await sim.start("foo", actors={"accounts": Accounts})
    with suppress(ClusterError):
        await node.call("accounts", "buy")
    (record,) = errors(caplog)
    assert record.exc_info is None
    assert ", in buy" in json.loads(JsonFormatter().format(record))["exception"]
    for formatter in (logging.Formatter(), LineFormatter()):
        assert ", in buy" in formatter.format(record)


@scenario
async def test_an_unsent_answer_names_its_event(sim, caplog):
    bar = await sim.start("bar", actors={"shop": Shop})
    foo = await sim.start("foo")
    await foo.meet(bar.address)
    with suppress(ClusterError):
        await foo.call("shop@bar", "strange")
    (record,) = errors(caplog)
    assert record.getMessage().startswith("answer_not_sent actor=shop event=strange ")
    assert "event_" not in record.getMessage()
    assert record.fields["event"] == "strange"


def raised(error, *, cause=None, context=None, notes=None):
    error.__cause__, error.__context__ = cause, context
    error.__suppress_context__ = cause is not None
    if notes is not None:
        error.__notes__ = notes
    try:
        raise error  # noqa: TRY301
    except BaseException as caught:
        return caught


class Note:
    def __str__(self):
        return f"{FORGED}{HOSTILE}"

    __repr__ = __str__


def in_a_file_named(name):
    with pytest.raises(ValueError, match="x") as caught:
        exec(compile("raise ValueError('x')", name, "exec"))
    return caught.value


FORMS = {
    "message": lambda: raised(ValueError(f"{HOSTILE}\udc80")),
    "indented": lambda: raised(ValueError(f"{READABLE}\n  {FORGED}")),
    "note": lambda: raised(ValueError(), notes=[FORGED, HOSTILE]),
    "odd note": lambda: raised(ValueError(), notes=[Note()]),
    "odd notes": lambda: raised(ValueError(), notes=Note()),
    "cause": lambda: raised(ValueError(), cause=FORMS["note"]()),
    "context": lambda: raised(ValueError(), context=FORMS["note"]()),
    "group": lambda: raised(ExceptionGroup(HOSTILE, [FORMS["cause"]()])),
    "syntax": lambda: raised(SyntaxError(HOSTILE, (HOSTILE, 1, 1, HOSTILE))),
    "file": lambda: in_a_file_named(HOSTILE),
}


@pytest.mark.parametrize("formatter", [logging.Formatter(), LineFormatter()])
@pytest.mark.parametrize("form", FORMS)
def test_a_traceback_cannot_forge_a_line(caplog, form, formatter):
    log(logger, logging.ERROR, "crashed", FORMS[form](), item=HOSTILE)
    line, _, rest = formatter.format(caplog.records[0]).partition("\n")
    for shown in (line, rest):
        assert_is_only_text(shown)
        assert READABLE in shown


def test_a_record_of_the_program_cannot_forge_a_line():
    error = FORMS["note"]()
    info = (ValueError, error, error.__traceback__)
    record = logging.LogRecord("shop", logging.ERROR, "", 0, HOSTILE, (), info)
    logging.Formatter().format(record)  # leaves its own traceback in the record
    assert_is_only_text(LineFormatter().format(record))
    assert_is_only_text(JsonFormatter().format(record))
    record.exc_info = None  # as it comes from another process
    assert_is_only_text(LineFormatter().format(record))


def test_an_ordinary_traceback_is_as_python_prints_it():
    group = ExceptionGroup("two", [raised(KeyError(1)), raised(OSError("no"))])
    error = raised(ValueError("a"), cause=raised(TypeError(), context=raised(group)))
    assert f"{escaped_traceback(error)}\n" == "".join(traceback.format_exception(error))


def test_an_error_that_cannot_be_printed_has_its_frames():
    class Odd(Exception):
        def __getattr__(self, name):
            raise KeyError(name)

    assert ", in raised" in escaped_traceback(raised(Odd()))


def test_a_long_traceback_is_cut(caplog):
    log(logger, logging.ERROR, "crashed", raised(ValueError("x" * 100_000)))
    (record,) = caplog.records
    in_json = json.loads(JsonFormatter().format(record))["exception"]
    assert len(record.exc_text) == len(in_json) == MAX_TRACEBACK + 1


def test_clusterkit_logs_only_through_log():
    methods = {"debug", "info", "warning", "error", "exception", "critical", "log"}
    calls = {f"logger.{method}" for method in methods}
    sources = {p: p.read_text() for p in Path(clusterkit.__file__).parent.rglob("*.py")}
    assert [
        f"{path.name}:{node.lineno}"
        for path, text in sources.items()
        if "logger." in text and path.name != "alembic_plugin.py"  # it stands alone
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call) and ast.unparse(node.func) in calls
    ] == []
