"""A program whose `multiprocessing` children cast, and return without closing their client."""

import multiprocessing
import os
import sys
import threading
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing.util import Finalize

from clusterkit import blocking

CASTS = 50
HUB, COOKIE = os.environ["TEST_HUB"], os.environ["TEST_COOKIE"]
client = blocking.process_client("worker", nodes=[HUB], cookie=COOKIE)
node = blocking.process_node("worker-{pid}", port=0, seeds=[HUB], cookie=COOKIE)
threads = ThreadPoolExecutor(1)


def from_client(label, sender=client):
    for n in range(CASTS):
        sender.cast("store@hub", "note", f"{label} {n}")


def from_node(label):
    from_client(label, node)


def from_late_thread(label):
    def later():
        threading.main_thread().join()
        from_client(label)

    threading.Thread(target=later).start()


def from_idle_pool(label):
    threads.submit(from_client, label).result()


def from_finalizer(label):
    Finalize(None, from_client, (label,), exitpriority=0)
    client.call("store@hub", "read")


def in_process(context, work, label):
    child = context.Process(target=work, args=(label,))
    child.start()
    child.join()
    assert child.exitcode == 0


def in_pool(context, work, label):
    with context.Pool(1) as pool:
        pool.apply(work, (label,))
        pool.close()
        pool.join()


def in_executor(context, work, label):
    with ProcessPoolExecutor(1, context) as pool:
        pool.submit(work, label).result()


def started_by_the_fork(context, work, label):
    client.channels.join("news", print)
    in_process(context, work, label)


CASES = [
    (in_process, from_client),
    (in_process, from_node),
    (in_process, from_late_thread),
    (in_process, from_idle_pool),
    (in_process, from_finalizer),
    (in_pool, from_client),
    (in_executor, from_client),
    (started_by_the_fork, from_client),
]

if __name__ == "__main__":
    for run, work in CASES:
        label = f"{run.__name__}/{work.__name__}"
        run(multiprocessing.get_context(sys.argv[1]), work, label)
        print(label)
