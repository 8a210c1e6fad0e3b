"""A host under steady load, on a PostgreSQL store with a day's worth of rows.

    python -m tests.bench.soak [--minutes 20] [--rows 8640000] [--rate 100]

The store begins with `--rows` idempotency keys, which expire as fast as the calls add new
ones. It also has states, reminders, and posts that are set aside. The host and its
callers run in this process, and PostgreSQL with fsync. A call's time counts from when it was
due. The status is 1 after a warning or a failed call, or if memory or latency grow.
"""

import argparse
import logging
import sys
from dataclasses import dataclass
from random import Random
from statistics import median, quantiles
from typing import NamedTuple

import trio

from clusterkit import DurableEntity, call, create_cluster
from clusterkit.durable.posts.post import SET_ASIDE
from clusterkit.errors import ClusterError
from tests.bench.measure import resident
from tests.store.postgres import Postgres, find_programs

KEYS_PER_ENTITY = 100
CALLED = 2_000
"""Entities that get calls. All of them run after the first minutes."""

WARM_UP = 0.25
"""The part of the minutes that is not judged: entities start, and their caches fill."""

LIMITS = {"megabytes": (1.1, 5.0), "p50": (1.5, 2.0), "p99": (2.0, 20.0)}
"""For each figure, the factor and then the amount by which it may exceed its early value."""

_NOW = "(extract(epoch from clock_timestamp()) * 1e6)::bigint"


@dataclass
class State:
    cents: int = 0


class Account(DurableEntity[State], kind="account"):
    @call
    def add(self, cents: int) -> int:
        self.state.cents += cents
        return self.state.cents

    @call
    async def transfer(self, to: str) -> None:
        self.state.cents -= 1
        await self.node.entity(Account, to).post(Account.add, 1)

    @call
    async def plan(self) -> None:
        await self.remind("fee", after=30)

    async def handle_reminder(self, reminder) -> None:
        self.state.cents -= 1


class Minute(NamedTuple):
    """The memory at the end of a minute, and the milliseconds of its calls."""

    megabytes: float
    p50: float
    p99: float


class Warnings(logging.Handler):
    """Prints and counts warnings."""

    def __init__(self):
        super().__init__(logging.WARNING)
        self.count = 0

    def emit(self, record):
        self.count += 1
        print(f"warning: {self.format(record)}", flush=True)


def host(url):
    return create_cluster("a", port=0, cookie="soak", store=url, entities=[Account])


def fill(server, rows, rate):
    """Write the rows. Answers lie in the order of their age, as calls leave them."""
    entities = max(CALLED, rows // KEYS_PER_ENTITY)
    each = f"from generate_series(0, {entities - 1}) i"
    indexes = server.execute(
        "select indexname, indexdef from pg_indexes where tablename = 'ck_answer'"
    )
    with server.connect() as connection:
        run = connection.execute
        run("set maintenance_work_mem = '512MB'; set synchronous_commit = off")
        # It is much faster to build the indexes afterwards.
        run("alter table ck_answer drop constraint ck_answer_pkey")
        for name, _ in indexes:
            run(f"drop index if exists {name}")
        run(f"""
            insert into ck_answer (kind, key, id, expires, data)
            select 'account', 'a' || i * 7919 % {entities}, 'k' || md5(i::text),
              (select {_NOW}) + i * {round(1e6 / rate)}, repeat('x', 48)::bytea
            from (select generate_series(1::bigint, {rows})) n (i)""")
        for _, definition in indexes:
            run(definition)
        run("alter table ck_answer add primary key using index ck_answer_pkey")
        run(f"""
            insert into ck_state (kind, key, version, stamp, value)
            select 'account', 'a' || i, 1, i, '{{"version":1,"state":{{"cents":0}}}}'
            {each}""")
        run(f"""
            insert into ck_reminder (kind, key, name, due, every, stamp, retry)
            select 'account', 'a' || i, 'renew', due, 0, 16 * i, due
            {each}, lateral (select {_NOW} + 86400e6 + i) later (due)""")
        run(f"""
            insert into ck_post (kind, key, due, sender, posted, tries, error, data)
            select 'account', 'a' || i, {SET_ASIDE}, 'account/a0', {_NOW}, 12, 'no', 'x'
            {each} where i % 100 = 0""")
        run("vacuum analyze")
        run("checkpoint")


async def soak(url, minutes, rate):
    """Make calls at a steady rate, whether or not they are answered; return the minutes."""
    rng, times, found = Random(1), [], []

    async def one(number, due):
        key, other = (f"a{rng.randrange(CALLED)}" for _ in range(2))
        message = {0: (Account.transfer, other), 1: (Account.plan,)}
        account = node.entity(Account, key).idempotent(f"{rng.getrandbits(128):032x}")
        try:
            await account.call(*message.get(number % 20, (Account.add, 1)))
        except ClusterError as error:
            logging.getLogger("soak").warning("a call has failed: %r", error)
        times.append((trio.current_time() - due) * 1000)

    print("minute   calls      MB  p50 ms  p99 ms  max ms", flush=True)
    async with host(url) as node, trio.open_nursery() as nursery:
        began, per_minute = trio.current_time(), round(60 * rate)
        for minute in range(minutes):
            for number in range(minute * per_minute, (minute + 1) * per_minute):
                await trio.sleep_until(due := began + number / rate)
                nursery.start_soon(one, number, due)
            cuts = quantiles(times, n=100, method="inclusive")
            found.append(Minute(resident() / 1e6, cuts[49], cuts[98]))
            figures = "".join(f"{n:8.1f}" for n in (*found[-1], max(times)))
            print(f"{minute + 1:6}{len(times):8}{figures}", flush=True)
            times.clear()
    return found


def growth(minutes):
    """Return a line for each figure whose median in the last third exceeds the first."""
    judged = minutes[int(len(minutes) * WARM_UP) :]
    third, lines = len(judged) // 3, []
    for name, (factor, amount) in LIMITS.items() if third else ():
        values = [getattr(minute, name) for minute in judged]
        early, late = median(values[:third]), median(values[-third:])
        if late > early * factor + amount:
            lines.append(f"{name} grew from {early:.1f} to {late:.1f}")
    return lines


async def create_tables(url):
    async with host(url):
        pass


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=int, default=20)
    parser.add_argument("--rows", type=int, default=8_640_000, help="idempotency keys")
    parser.add_argument("--rate", type=float, default=100, help="calls a second")
    options = parser.parse_args()
    programs = find_programs() or sys.exit("PostgreSQL is not installed")
    logging.getLogger().addHandler(warnings := Warnings())
    with Postgres(programs, fsync=True) as server:
        trio.run(create_tables, server.url())
        print(f"filling the store with {options.rows:,} keys", flush=True)
        fill(server, options.rows, options.rate)
        minutes = trio.run(soak, server.url(), options.minutes, options.rate)
        [(overdue,)] = server.execute(
            f"select count(*) from ck_answer where expires < (select {_NOW})"
        )
    grown = growth(minutes)
    if len(minutes) < 3:
        print("too few minutes to judge growth")
    print(*grown, f"{warnings.count} warnings; {overdue:,} expired keys left", sep="\n")
    return int(bool(grown or warnings.count))


if __name__ == "__main__":
    sys.exit(main())
