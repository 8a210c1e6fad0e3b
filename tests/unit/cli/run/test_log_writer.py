"""The log of `cluster-cli run`: it never waits for its reader."""

import fcntl
import logging
import os

import pytest

from clusterkit.cli.run.log_writer import LogWriter


@pytest.fixture
def pipe():
    """The two ends of a pipe that holds little."""
    ends = os.pipe()
    fcntl.fcntl(ends[1], fcntl.F_SETPIPE_SZ, 4096)
    yield ends
    for end in ends:
        os.close(end)


def logs(writer, texts):
    for text in texts:
        writer.handle(logging.makeLogRecord({"msg": text}))


def read(end, last):
    """Read lines until one ends with `last`."""
    data = b""
    while not data.endswith(last.encode() + b"\n"):
        data += os.read(end, 1 << 16)
    return data.decode().splitlines()


def test_lines_are_written_in_order(pipe):
    writer = LogWriter(pipe[1])
    logs(writer, ["a", "b", "c"])
    assert read(pipe[0], "c") == ["a", "b", "c"]
    assert writer.finish()


def test_a_log_that_nobody_reads_drops_the_oldest_lines_and_says_how_many(pipe):
    writer = LogWriter(pipe[1], most=5_000)
    sent = [f"{n:099}" for n in range(1_000)]
    logs(writer, sent)  # returns, though nobody reads
    accounted = 0
    for line in read(pipe[0], sent[-1]):
        if line.startswith("log_dropped"):
            accounted += int(line.removeprefix("log_dropped lines="))
        else:
            assert line == sent[accounted]
            accounted += 1
    assert accounted == len(sent)


def test_the_end_waits_for_a_reader_only_while_it_reads(pipe):
    writer = LogWriter(pipe[1])
    logs(writer, ["x" * 100] * 100 + ["last"])
    assert not writer.finish(timeout=0.0)
    read(pipe[0], "last")
    assert writer.finish()


def test_lines_after_the_end_are_written_at_once(pipe):
    writer = LogWriter(pipe[1])
    assert writer.finish()
    logs(writer, ["late"])
    assert os.read(pipe[0], 100) == b"late\n"


def test_a_pipe_that_another_program_made_non_blocking_loses_nothing(pipe):
    os.set_blocking(pipe[1], False)
    writer = LogWriter(pipe[1])
    sent = [f"{n:099}" for n in range(200)]
    logs(writer, sent)
    assert read(pipe[0], sent[-1]) == sent


def test_lines_that_could_not_be_written_are_counted(pipe):
    full = os.open("/dev/full", os.O_WRONLY)
    writer = LogWriter(full)
    logs(writer, ["a", "b"])
    while writer._dropped != 2:
        os.sched_yield()
    os.dup2(pipe[1], full)  # the disk has room again
    logs(writer, ["c"])
    assert read(pipe[0], "c") == ["log_dropped lines=2", "c"]
    os.close(full)
