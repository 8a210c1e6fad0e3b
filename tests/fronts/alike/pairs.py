"""Two real nodes on a front, and the ways in which a value gets to and from their actors.

The front's program runs in a thread, so that the nodes outlast the examples of a test.
"""

from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass
from itertools import count

from clusterkit import Config, GenServer, Rejected, call, cast, register
from clusterkit.errors import ClusterError
from tests.fronts.alike.kinds import MAX_MESSAGE, REGISTERED
from tests.fronts.tour.fronts import ADAPTERS, MODULES, PATIENCE, until

COOKIE = "the-cookie-of-two-nodes"
DROPPED = "the handler has not run"
ROLES = "argument", "keyword", "cast", "result", "rejection"


class Declined(Rejected):
    code = "declined_with_a_value"


@dataclass
class Failed:
    """Stands for the value, if the sender got an error."""

    error: object


def mirror_for(annotation, value, seen):
    """Return a class of actors that give out `value`, and add what they get to `seen`."""

    class Mirror(GenServer):
        @call
        def take(self, given: annotation) -> None:
            seen.append(given)

        @cast
        def drop(self, given: annotation) -> None:
            seen.append(given)

        @call
        def give(self) -> annotation:
            return value

        @call
        def decline(self) -> None:
            error = Declined("no")
            error.value = value
            raise error

        @call
        def settle(self) -> None:
            """Answers after each cast that was sent before."""

    return Mirror


class Agent(GenServer):
    """Runs a function inside its handler."""

    def __init__(self, jobs=None):
        self.jobs = jobs

    @call
    async def work(self) -> None:
        await self.jobs.popleft()(self.node)


async def passed(ref, cls, role, value, seen):
    """Pass a value to or from a mirror; return it as the other side sees it."""
    try:
        match role:
            case "argument":
                await ref.call(cls.take, value)
            case "keyword":
                await ref.call(cls.take, given=value)
            case "cast":
                await ref.cast(cls.drop, value)
                await ref.call(cls.settle)
            case "result":
                return await ref.call(cls.give)
            case "rejection":
                await ref.call(cls.decline)
    except Declined as error:
        return error.value
    except ClusterError as error:
        return Failed(error)
    return seen.pop() if seen else Failed(DROPPED)


class Pair:
    """The nodes `near`, on which the callers are, and `far`."""

    def __init__(self, front):
        self.front, self.nodes = front, {}
        self._jobs, self._for_agent, self._numbers = deque(), deque(), count()

    async def serve(self):
        api = self.front.program
        async with AsyncExitStack() as stack:
            for name in ("near", "far"):
                block = MODULES[api].create_cluster(
                    name,
                    port=0,
                    cookie=COOKIE,
                    config=Config(max_message=MAX_MESSAGE),
                    # By this class, a node knows that it has actors on asyncio.
                    actors={"agent": self.front.kind(Agent)},
                )
                self.nodes[name] = await stack.enter_async_context(ADAPTERS[api](block))
            near = self.nodes["near"]
            await near.start("caller", self.front.kind(Agent)(self._for_agent))
            assert await near.meet(self.nodes["far"].address)
            while (job := await until(self._next_job)) is not self:
                function, future = job
                try:
                    future.set_result(await function())
                except Exception as error:
                    future.set_exception(error)

    def _next_job(self):
        return self._jobs.popleft() if self._jobs else None

    def run(self, function):
        """Await a function in the front's program."""
        self._jobs.append((function, future := Future()))
        return future.result(PATIENCE)

    def close(self):
        self._jobs.append(self)

    @contextmanager
    def mirrors(self, annotation, value):
        """Run a mirror on each node; yield their class and name, and the list of what they get."""
        name, seen = f"mirror{next(self._numbers)}", []
        cls = self.front.kind(mirror_for(annotation, value, seen))

        async def start():
            for node in self.nodes.values():
                await node.start(name, cls)

        async def stop():
            for node in self.nodes.values():
                await node.stop(name)

        self.run(start)
        try:
            yield cls, name, seen
        finally:
            self.run(stop)

    def views(self, annotation, value):
        """Return the value as it arrives, by the caller, the actor's node and the role."""
        views = {}

        async def call_from(caller, node):
            for place in self.nodes:
                ref = node.ref(cls, name, at=place)
                for role in ROLES:
                    views[caller, place, role] = await passed(
                        ref, cls, role, value, seen
                    )

        async def call_from_both():
            near, adapted = self.nodes["near"], ADAPTERS[self.front.handler]
            await call_from("program", near)
            self._for_agent.append(lambda node: call_from("actor", adapted(node)))
            await near.ref(Agent, "caller").call(Agent.work)

        with self.mirrors(annotation, value) as (cls, name, seen):
            self.run(call_from_both)
        return views


@contextmanager
def pair_on(front):
    """Run the nodes during a block. The test needs the fixture `own_names`."""
    for cls in REGISTERED:
        register(cls)
    pair = Pair(front)
    with ThreadPoolExecutor(1) as thread:
        served = thread.submit(lambda: front.run(pair.serve()))
        try:
            yield pair
        finally:
            pair.close()
            served.result(PATIENCE)
