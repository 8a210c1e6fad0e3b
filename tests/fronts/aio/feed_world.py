"""Compares a feed's snapshot with a view of FastAPI, for drawn annotations and values.

    python -m tests.fronts.aio.feed_world FIRST COUNT

A seed holds if:

1. The browser gets no secret, unless the view sends it, too, and pydantic has not warned. The log
   never has one.
2. If the view answers without a warning, the feed sends the same JSON, or fewer secrets. It may
   refuse a snapshot with more fields than its class, and a value of an unrelated class.
3. If the value has exactly the declared types, the feed does not refuse it.

This prints each seed that does not hold, and a summary. With a single seed it prints that case.
"""

import argparse
import asyncio
import json
import logging
import sys
import typing
import warnings
from collections import Counter
from contextlib import contextmanager

import pydantic
from fastapi import FastAPI

from clusterkit import aio, call, feed
from clusterkit.aio import web
from clusterkit.errors import ClusterError
from tests.fronts.aio.drawn_values import PRIVATE, SECRET, Draw
from tests.fronts.aio.running import HERE

READS_NAMED_TUPLES = tuple(map(int, pydantic.VERSION.split(".")[:2])) >= (2, 14)
"""An older pydantic ignores the annotations of a named tuple, in a view and inside of a model."""

SAME = "the same"
UNUSABLE = "cannot be built or sent"


class Verdict(typing.NamedTuple):
    """What a seed has shown. An outcome in capitals does not hold."""

    seed: int
    outcome: str
    details: str

    @property
    def holds(self):
        return not self.outcome.isupper()

    def __str__(self):
        return f"seed {self.seed}: {self.outcome}: {self.details}"


async def play(seeds):
    """Return the verdict of each seed."""
    async with aio.create_cluster("one", **HERE, run_in="loop") as node:
        with warnings.catch_warnings(action="ignore"):
            return [await judge(node, seed) for seed in seeds]


async def judge(node, seed):
    try:
        draw, for_view = Draw(seed, is_view=False), Draw(seed, is_view=True)
        cls = actor_for(draw)
        ref = await node.start(f"a{seed}", cls)
        await ref.call(cls.get)
    except (ClusterError, ValueError, TypeError) as error:
        return Verdict(seed, UNUSABLE, repr(error))
    view, is_clean = await from_view(for_view)
    with refusals() as log:
        body = await body_of(web.EventStream(ref, cls.snapshot))
    event = body.partition("data: ")[2]
    sent = json.dumps(json.loads(event)["value"]) if event else ""
    details = (
        f"{draw.annotation}\n  value {draw.value}\n  view {view}\n  feed {sent or log}"
    )
    return Verdict(seed, outcome_of(draw, view, is_clean, sent, "".join(log)), details)


def outcome_of(draw, view, is_clean, sent, log):
    """Judge the JSON of a view and of a feed. Each is empty if it has refused the value."""
    allowed = view.count(SECRET) if is_clean else 0
    if SECRET in log or PRIVATE in log + sent or sent.count(SECRET) > allowed:
        return "LEAK"
    if not sent:
        return outcome_of_refusal(draw, is_clean, log)
    if PRIVATE in view or sent.count(SECRET) < view.count(SECRET):
        return "the view leaks; the feed hides more"
    if not is_clean:
        return "the view fails or warns; the feed is safe"
    # 0 for a `Decimal` may stay a number.
    first, second = (json.loads(each.replace('"0"', "0")) for each in (sent, view))
    if first == second and SECRET not in sent:
        return SAME
    if draw.has_named_tuple and not READS_NAMED_TUPLES:
        return "pydantic ignores the annotations of a named tuple"
    return "DIFFERS" if first != second else "BOTH LEAK"


def outcome_of_refusal(draw, is_clean, log):
    if not log:
        return "REFUSES SILENTLY"
    if draw.is_exact:
        return "REFUSES AN EXACT VALUE"
    if not is_clean:
        return "the view fails or warns; the feed refuses"
    if draw.may_be_refused or "the declared class lacks" in log:
        return "the feed refuses more fields, or another class"
    return "REFUSES"


def actor_for(draw):
    def snapshot(self):
        return draw.value

    def get(self):
        return draw.value

    snapshot.__annotations__["return"] = draw.annotation
    # An annotation lets these classes travel.
    get.__annotations__["return"] = typing.Union[int, *draw.classes]
    handlers = {"snapshot": feed(snapshot), "get": call(get)}
    return type("Shower", (aio.GenServer,), handlers)


async def from_view(draw):
    """Return the JSON of a view, and whether it has answered without a warning."""

    async def view():
        return draw.value

    view.__annotations__["return"] = draw.annotation
    app = FastAPI()
    with warnings.catch_warnings(record=True, action="always") as caught:
        try:
            app.get("/")(view)
            body = await body_of(app)
        except Exception:  # whatever FastAPI or a serializer raises
            return "", False
    return body, not any("serializer warnings" in str(each.message) for each in caught)


async def body_of(app):
    """Return a response's body, up to its first event."""
    body, enough = [], asyncio.Event()

    async def receive():
        await enough.wait()
        return {"type": "http.disconnect"}

    async def send(message):
        body.append(message.get("body", b"").decode())
        if "data:" in body[-1]:
            enough.set()

    scope = {"type": "http", "method": "GET", "path": "/", "query_string": b""}
    await app(scope | {"headers": []}, receive, send)
    return "".join(body)


@contextmanager
def refusals():
    """Collect the log's lines about refused values, with their tracebacks."""
    lines, logger = [], logging.getLogger("clusterkit.bridge")

    def collect(record):
        lines.append(logging.Formatter().format(record))
        return False

    logger.addFilter(collect)
    try:
        yield lines
    finally:
        logger.removeFilter(collect)


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("first", type=int)
    parser.add_argument("count", type=int)
    given = parser.parse_args()
    verdicts = asyncio.run(play(range(given.first, given.first + given.count)))
    lines = [str(each) for each in verdicts if given.count == 1 or not each.holds]
    outcomes = Counter(each.outcome for each in verdicts)
    lines += [f"{count:6} {outcome}" for outcome, count in outcomes.most_common()]
    sys.stdout.write("\n".join(lines) + "\n")
    return not all(each.holds for each in verdicts)


if __name__ == "__main__":
    sys.exit(main())
