"""The block of a stream ends in another thread or process, or after its node."""

import subprocess
import sys
import threading

import pytest
import trio

from clusterkit import GenServer, blocking, call, stream
from tests.fronts.aio.running import HERE


class Source(GenServer):
    def __init__(self):
        self.ended, self.garbage = threading.Event(), []

    @stream
    async def one(self):
        try:
            yield 1
            await trio.sleep_forever()
        finally:
            self.ended.set()

    @call
    def collect(self):
        self.garbage.clear()


def relay(ref):
    with ref.stream(Source.one) as incoming:
        yield from incoming


def test_a_reader_that_is_freed_in_the_thread_of_the_node_ends_its_handler():
    """github.com/connectrpc/connect-py/issues/174"""
    with blocking.create_cluster("a", **HERE) as node:
        ref = node.start("source", source := Source())
        source.garbage.append(relay(ref))
        next(source.garbage[0])
        ref.call(Source.collect)
        assert source.ended.wait(20)


def test_the_error_of_a_block_outlasts_the_node():
    with blocking.create_cluster("a", **HERE) as node:
        next(reader := relay(node.start("source", Source)))
    with pytest.raises(KeyError):
        reader.throw(KeyError())


FORKS = """
import os
from tests.fronts.blocking.test_stream_blocks import *

node = blocking.process_node("a-{pid}", **HERE)
with node.start("source", source := Source()).stream(Source.one) as incoming:
    if not os.fork():
        node.start("own", Source).call(Source.collect)
        sys.exit(7)
    assert os.waitstatus_to_exitcode(os.wait()[1]) == 7
    assert next(incoming) == 1 and not source.ended.is_set()
"""


def test_a_forked_child_calls_and_leaves_the_block_of_its_parent(pytestconfig):
    """github.com/django/asgiref/issues/194"""
    command = [sys.executable, "-c", FORKS]
    subprocess.run(command, check=True, timeout=60, cwd=pytestconfig.rootpath)
