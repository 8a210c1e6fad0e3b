"""How soon a post from an application's transaction arrives after the commit.

    python -m tests.bench.sql_posts [--posts 24] [--blocked 50000] [--stores sqlite postgresql]

Each row has a new store and an idle host, which runs in a thread of this process. The
first post must arrive within 1.5 s, and the later ones at a median under 150 ms.

For the *late* post, a new host waits beside `--blocked` posts to the same receiver. Half of
them have lower ids than the late post, and half higher ones. It must arrive within 1.5 s.
"""

import argparse
import queue
import random
import sqlite3
import tempfile
from contextlib import ExitStack, closing
from statistics import median
from time import perf_counter, sleep, time  # noqa: TID251

import psycopg

from clusterkit import DurableEntity, blocking, call
from tests.store.postgres import Postgres, find_programs

BLOCKED = """
with recursive numbers (n) as (select 1 union all select n + 1 from numbers where n < {n})
insert into ck_post (kind, key, due, sender, posted, tries, data)
select 'bell', 'door', {due}, 'bell/other', 0, 0, {empty} from numbers"""
ARRIVALS = queue.SimpleQueue()


class Bell(DurableEntity[int], kind="bell"):
    @call
    def ring(self) -> None:
        ARRIVALS.put(perf_counter())


def idle_host(stack, url):
    options = {"port": 0, "host": "127.0.0.1", "cookie": "bench", "entities": [Bell]}
    stack.enter_context(blocking.create_cluster("host", store=url, **options))
    sleep(2 + random.uniform(0, 1))


def post(db):
    blocking.using(db).entity(Bell, "door").post(Bell.ring)


def delay_of_commit(db):
    db.commit()
    began = perf_counter()
    return ARRIVALS.get(timeout=120) - began


def measure(url, posts, blocked):
    """Return the seconds for the first post, for each later one, and for the late one."""
    is_sqlite = not url.startswith("postgresql:")
    connect = sqlite3.connect if is_sqlite else psycopg.connect
    empty = "x''" if is_sqlite else "''"
    with closing(connect(url)) as db, closing(connect(url)) as other:
        delays = []
        with ExitStack() as stack:
            idle_host(stack, url)
            for _ in range(1 + posts):
                post(db)
                delays.append(delay_of_commit(db))
                sleep(random.uniform(0, 0.2))
        other = db if is_sqlite else other  # noqa: PLW2901 - SQLite has one writer
        other.execute(BLOCKED.format(empty=empty, n=1, due=round((time() + 290) * 1e6)))
        other.execute(BLOCKED.format(empty=empty, n=blocked // 2, due=0))
        other.commit()
        with ExitStack() as stack:
            idle_host(stack, url)
            post(db)
            other.execute(BLOCKED.format(empty=empty, n=blocked // 2, due=0))
            if not is_sqlite:
                other.commit()
                sleep(random.uniform(0, 1))
            return delays[0], delays[1:], delay_of_commit(db)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--posts", type=int, default=24)
    parser.add_argument("--blocked", type=int, default=50_000)
    parser.add_argument("--stores", nargs="+", default=["sqlite", "postgresql"])
    options = parser.parse_args()
    print("| store | first post | median of later ones | slowest | late post |")
    print("|---|--:|--:|--:|--:|")
    for store in options.stores:
        with ExitStack() as stack:
            if store == "sqlite":
                url = stack.enter_context(tempfile.TemporaryDirectory()) + "/app.db"
            else:
                url = stack.enter_context(Postgres(find_programs())).url()
            first, later, late = measure(url, options.posts, options.blocked)
        times = (first, median(later), max(later), late)
        print(f"| {store} |", *(f"{1000 * seconds:.0f} ms |" for seconds in times))


if __name__ == "__main__":
    main()
