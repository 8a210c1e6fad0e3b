"""What holds for every test: seeds that are shown, and no network but loopback.

The seed of pytest-randomly is in pytest's header; a simulation that fails
carries its own seed as a note; Hypothesis prints a blob to reproduce with.
"""

from __future__ import annotations

import fcntl
import gc
import os
import signal
import socket
import sys
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

import pytest
from hypothesis import settings

from clusterkit import shortcuts
from tests import builds
from tests.marks import FULL, LONG

pytest_plugins = [
    "tests.durations",
    "tests.fronts.kinds.plugin",
    "tests.registrations",
    "tests.remainder",
    "tests.seeds",
    "tests.selection",
    "tests.store.fixtures",
]

# The laws ask for more than the manual promises, so only the profile `long` draws new
# examples. The default deadline of 200 ms flakes on a shared machine.
settings.register_profile(
    "house",
    deadline=None,
    derandomize=True,
    print_blob=True,
    max_examples=60 if FULL else 20,
)
settings.register_profile(
    "long", settings.get_profile("house"), max_examples=500, derandomize=False
)
PROFILE = os.environ.get("HYPOTHESIS_PROFILE", "house")
settings.load_profile(PROFILE)
if PROFILE == "house":
    # Hypothesis would also draw the constants of each module that has been imported. Then
    # the examples would depend on which tests the same worker has run before.
    with suppress(
        ImportError
    ):  # the lowest version has neither the module nor that habit
        from hypothesis.internal.conjecture import providers

        providers.is_local_module_file = lambda _path: False

UNIT = Path(__file__).parent / "unit"


def pytest_addoption(parser):
    group = parser.getgroup("clusterkit")
    group.addoption("--compiled", action="store_true", help="expect the compiled wheel")


def pytest_configure(config):
    # pytest-xdist would begin with the files that have most tests, and end with the slow ones.
    config.option.loadscopereorder = False
    if config.getoption("compiled") and builds.compiled() != builds.compilable():
        raise pytest.UsageError("clusterkit is not compiled; use .ci/test-compiled")
    # A shell starts `bin/test &` with SIGINT ignored, and child processes inherit that.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    # Likewise SIGQUIT, and SIGHUP under nohup. A child does not inherit a handler.
    for number in (signal.SIGQUIT, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, lambda *_: None)


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_xdist_auto_num_workers():
    """Add a worker, which uses a core while others wait for processes and timers."""
    return (yield) + 1


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Look for no garbage while the tests are imported: nearly all of it stays."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    """Let one worker at a time import a file, so that only the first has to compile it."""
    is_worker = hasattr(collector.config, "workerinput")
    if not (is_worker and isinstance(collector, pytest.Module)):
        return (yield)
    with collector.path.open("rb") as file:
        with suppress(OSError):  # a file system without such locks
            fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


def pytest_collection_modifyitems(config, items):
    """Skip the tests that are marked as long or full, unless they are asked for."""
    long = [item for item in items if item.get_closest_marker("long")]
    for item in long:
        if item.get_closest_marker("full") and not FULL:
            item.add_marker(pytest.mark.skip(reason="set CLUSTERKIT_TEST_FULL=1"))
        elif not LONG:
            item.add_marker(pytest.mark.skip(reason="set CLUSTERKIT_TEST_LONG=1"))
    if not LONG and _runs_whole_suite(config):  # to report thousands of skips is slow
        config.hook.pytest_deselected(items=long)
        items[:] = [item for item in items if not item.get_closest_marker("long")]


def _runs_whole_suite(config):
    has_choice = config.option.keyword or config.option.markexpr
    return config.args_source is config.ArgsSource.TESTPATHS and not has_choice


def pytest_collection_finish():
    """Let the garbage collector run seldom, and not walk over ten thousand tests."""
    gc.freeze()
    gc.set_threshold(10_000)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item, nextitem):
    """Collect a file's garbage at its end, and freeze what stays.

    Otherwise one collection walks what hundreds of files have left, and holds a later
    test's nodes for seconds.
    """
    result = yield
    if nextitem is not None and nextitem.path != item.path:
        gc.collect()
        gc.freeze()
    return result


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Show the promises that a failed test quotes."""
    report = yield
    if report.failed and hasattr(report.longrepr, "addsection"):
        for mark in item.iter_markers("promise"):
            report.longrepr.addsection("promise", str(*mark.args))
    return report


def pytest_generate_tests(metafunc):
    """In the full run, run the tests of actors both ways."""
    if FULL and _runs_both_ways(metafunc.definition):
        general = pytest.param("general", marks=pytest.mark.release)
        usual = pytest.param("shortcuts", id=pytest.HIDDEN_PARAM)  # as in the quick run
        metafunc.parametrize("_way", [usual, general], indirect=True)


def _runs_both_ways(test):
    above = test.path.parents
    return (
        (UNIT / "actors" in above or UNIT / "runtime" in above)
        and UNIT / "runtime" / "fastpath" not in above
        and not test.get_closest_marker("shortcuts")
        and test.parent.name != "on_asyncio"
    )


@pytest.fixture(autouse=FULL)
def _way(request):
    """Turn the shortcuts off for the second run of a test."""
    with pytest.MonkeyPatch.context() as patch:
        if getattr(request, "param", None) == "general":
            patch.setenv(shortcuts.VARIABLE, "all")
        yield


def pytest_report_header(config):
    count = len(builds.compiled())
    return [
        f"clusterkit: compiled, {count} modules"
        if count
        else "clusterkit: pure Python",
        f"hypothesis profile: {PROFILE}",
        *([] if LONG else ["CLUSTERKIT_TEST_LONG=1 adds the long tests"]),
    ]


def _only_loopback(event, args):
    """Refuse to reach beyond this machine; an audit hook sees every socket."""
    if event not in {"socket.connect", "socket.sendto"}:
        return
    sock, address = args
    if sock.family in {socket.AF_INET, socket.AF_INET6} and not (
        _is_here(address[0]) or _stays_here(sock, address[0])
    ):
        raise RuntimeError(f"a test tried to reach {address}: use 127.0.0.1")


def _stays_here(sock, host):
    """Whether it goes to a multicast group by way of the loopback interface."""
    if sock.type != socket.SOCK_DGRAM or not host.startswith("239."):
        return False
    way = sock.getsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, 4)
    return socket.inet_ntoa(way) == "127.0.0.1"


def _is_here(host):
    try:
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False


sys.addaudithook(_only_loopback)
