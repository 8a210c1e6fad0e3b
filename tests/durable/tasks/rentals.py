"""`Rental`: a saga that rents a machine, for the tests of steps under `finally`."""

import asyncio  # noqa: TID251

import trio

import clusterkit
from clusterkit import Undo, aio, call, saga
from clusterkit.sagas import repairs


def pause(loop, seconds):
    return (trio if loop == "trio" else asyncio).sleep(seconds)


async def beside(form, function, items):
    """Await `function(item)` for all items at once."""
    if form == "trio":
        async with trio.open_nursery() as nursery:
            for item in items:
                nursery.start_soon(function, item)
    elif form == "gather":
        await asyncio.gather(*map(function, items))
    elif form == "wait":
        await asyncio.wait([asyncio.create_task(function(item)) for item in items])
    else:
        async with asyncio.TaskGroup() as group:
            for item in items:
                group.create_task(function(item))


class Rental:
    """Runs `script(entity, run)` as the saga `render`.

    Attributes:
        troubles: By step, an error that it raises, or the seconds that it takes.
        calls: The names of the steps, once for each try.
    """

    def __init__(self, sim, script, loop="asyncio", *, undo=False, idle=4):
        self.sim, self.script, self.hosts = sim, script, 0
        self.troubles, self.calls, self._effects = {}, [], {}
        seconds = idle
        rental, base = self, (clusterkit if loop == "trio" else aio).DurableEntity

        class Film(base[None], kind="film"):
            idle = seconds

            @saga(public=True, undo=undo)
            async def render(self, run) -> None:
                await rental.script(self, run)

            @render.ended
            def ended(self, run):
                rental._effects[self.message_id] = f"hook {run.outcome}"

            async def act(self, what: str) -> None:
                rental.calls.append(what)
                rental._effects[self.message_id] = what
                if isinstance(trouble := rental.troubles.get(what, 0), Exception):
                    raise trouble
                await pause(loop, trouble)

            async def refund(self, _: Undo[None], what: str) -> None:
                await self.act(f"refund {what}")

            def do(self, run, what, **options):
                return run.step(what, self.act, what, **options)

            def child(self, run, key):
                return run.child(key, self.node.entity(Film, key), Film.render)

            def ask_slowly(self):
                return self.node.entity(Film, "other").call(Film.answer)

            @call(read_only=True)
            async def answer(self):
                await pause(loop, 0.3)

            @call
            async def cancel(self):
                await self.render.cancel()

            @call
            async def start_again(self):
                await self.render.cancel()
                await self.render.start()

            @call
            async def start_and_cancel(self):
                await self.render.start()
                await self.render.cancel()

            @call
            def remove(self):
                self.delete()

        self.cls = Film

    @property
    def seen(self):
        """The steps and hooks, without the repeats of a `message_id`."""
        return [*self._effects.values()]

    @property
    def state(self):
        [(state,)] = self.sim.store("db").execute("select state from ck_task")
        return state

    async def replace_host(self, end="stop"):
        if self.hosts:
            await getattr(self.sim, end)(self.node.name)
        self.hosts += 1
        name = f"h{self.hosts}"
        self.node = await self.sim.start(name, entities=[self.cls], store="db")
        self.ref = self.node.entity(self.cls, "a")

    async def begin(self):
        await self.replace_host()
        await self.ref.post(self.cls.render)
        await trio.sleep(10)

    async def cancel(self):
        await self.ref.call(self.cls.cancel)

    async def cancel_as_operator(self):
        [(id_,)] = self.sim.store("db").execute("select id from ck_task")
        return await repairs.request(self.node._runtime, "film/a", "cancel", id_, 5)

    async def end(self, hooks=1):
        """Wait until no saga is left; return `seen`."""
        with trio.move_on_after(600):
            while [*self.sim.store("db").execute("select id from ck_task")]:
                await trio.sleep(5)
        assert sum(one.startswith("hook") for one in self.seen) == hooks, self.seen
        return self.seen
