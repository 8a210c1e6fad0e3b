"""Sets a node or client up and forks, as `gunicorn --preload` does. Fails by assertion.

python preloaded.py CASE SEED STORE
"""

import multiprocessing
import os
import subprocess
import sys
import threading
import time
import traceback

from clusterkit import GenServer, blocking, call, cast
from clusterkit.errors import ClusterError, NoSuchActor
from clusterkit.events import ServiceUp

CASE, SEED, STORE = sys.argv[1:]
COOKIE = os.environ["TEST_COOKIE"]


class Here(GenServer):
    restart = "transient"

    @call
    def pid(self):
        return os.getpid()

    @cast
    def end(self):
        self.exit()


def until(condition):
    ends = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < ends
        time.sleep(0.005)


def refused(error, use):
    try:
        use()
    except error:
        return True
    return False


def in_worker(front, work):
    pid = os.fork()
    if pid == 0:
        try:
            work()
            front.close()
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0


def made(kind, name="web-{random}"):
    seeds = iter([SEED])  # only one process could read it
    if kind == "client":
        return blocking.process_client(name, nodes=seeds, cookie=COOKIE)
    return blocking.process_node(name, port=0, cookie=COOKIE, seeds=seeds, store=STORE)


def listens(kind):
    """A worker that never uses its node or client hears the channel, once."""
    front, heard = made(kind), []
    front.channels.join("ticks", lambda message: heard.append(os.getpid()))
    front.channels.join("left", print)
    front.channels.leave(pattern="left")
    parent = front.name

    def work():
        until(lambda: os.getpid() in heard)
        assert front.name != parent
        assert not front.channels.leave("left")
        own = []
        front.channels.join("ticks", own.append)  # as in a hook after the fork
        until(lambda: own)
        assert refused(ClusterError, lambda: front.channels.join("ticks", print))

    in_worker(front, lambda: None)  # it ends while it starts
    in_worker(front, work)


def everything():
    node, seen, runs = made("node"), [], []
    named, unnamed = node.start("named", Here), node.start(None, Here())
    stopped, ended = node.start("stopped", Here), node.start("ended", Here)
    node.stop("stopped")
    ended.cast(Here.end)
    until(lambda: "ended" not in [actor.name for actor in node.statistics().actors])
    for service in ("web", "old"):
        node.services.advertise(service, 1)
    info = [2]
    node.services.update("web", info)
    info.append(3)
    node.services.withdraw("old")
    node.services.need("absent")

    def hook(service):
        seen.append(os.getpid())

    node.services.setup("hub", hook)
    node.gossip.on_process(lambda *_: seen.append(("ring", os.getpid())))
    node.state.set("kept", 1)
    node.state.set("lasting", 2, ttl=900)
    node.state.set("deleted", 3)
    node.state.delete("deleted")
    node.masters.stand(required=3)
    job = node.once("tick", lambda run: runs.append(os.getpid()), every=0.1)
    node.once("cancelled", print, every=900).cancel()
    events = node.events(ServiceUp).__enter__()
    node.close()  # so that only the worker can run the job

    def work():
        assert named.call(Here.pid) == unnamed.call(Here.pid) == os.getpid()
        assert refused(NoSuchActor, lambda: stopped.call(Here.pid))
        assert refused(NoSuchActor, lambda: ended.call(Here.pid))
        assert node.services.names() == ("hub", "web")
        assert {s.node: s.info for s in node.services.all("web")}[node.name] == [2]
        assert node.services.missing == ("absent",)
        node.services.setup("hub", hook)
        assert seen.count(os.getpid()) == 1
        assert [node.state.get(k) for k in ("kept", "lasting", "deleted")] == [
            1,
            2,
            None,
        ]
        assert node.masters.required == 3
        node.gossip.update(node.info, 7)
        until(lambda: ("ring", os.getpid()) in seen and os.getpid() in runs)
        job.cancel()
        node.once("tick", print, every=900)
        node.once("cancelled", print, every=900)
        assert node.start("named", Here).call(Here.pid) == os.getpid()
        threading.Thread(target=advertise_often, daemon=True).start()
        assert next(events).name == "late"

    def advertise_often():
        while not refused(ClusterError, lambda: node.services.withdraw("late")):
            refused(ClusterError, lambda: node.services.advertise("late"))
            time.sleep(0.01)

    in_worker(node, work)


def unasked():
    """A node stays out of a pool's process, and of one where its name is taken."""

    def is_alone():
        assert threading.active_count() == 1

    node = made("node")
    node.services.advertise("web")
    process = multiprocessing.get_context("fork").Process(target=is_alone)
    process.start()
    process.join()
    assert process.exitcode == 0
    subprocess.run(["true"], preexec_fn=is_alone, check=True)
    node.close()
    fixed = made("node", "fixed")
    fixed.services.advertise("web")
    in_worker(fixed, is_alone)


if CASE in {"node", "client"}:
    listens(CASE)
else:
    globals()[CASE]()
