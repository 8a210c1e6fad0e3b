"""Work is held if decoding its argument kills the host, and goes on after a rollback."""

import pytest
import trio

from clusterkit import DurableEntity, call, register, saga, task
from tests.durable.diaries import once
from tests.durable.failures.releases import HOUR, Release
from tests.promises import Promise


class Studio(Release):
    """A host that dies when it decodes a stored `Image`."""

    def __init__(self, sim):
        super().__init__(sim)
        self.is_bad, self.made, studio = False, [], self

        class Image:
            def __init__(self, data=""):
                if data and studio.is_bad:
                    sim.store(
                        "db"
                    ).down()  # nothing that the dead process does is stored
                    studio.die()

        register(Image, encode=lambda _: "bomb", decode=Image)

        class Thumb(DurableEntity[int], kind="thumb"):
            @call
            async def begin(self, way):
                other = self.node.entity(Thumb, "other")
                if way == "post":
                    await other.post(Thumb.put, Image())
                elif way == "queued run":
                    await self.queued.start(None)
                    await self.queued.start(Image())
                elif way == "child":
                    await self.parent.start()
                else:
                    await getattr(self, way).start(Image())
                studio.is_bad = True

            @call
            def put(self, image):
                studio.made += [image] * (not studio.is_bad)

            @task(durable=True)
            async def plain(self, run, image):
                await trio.sleep(1)
                studio.made.append(image)

            @saga(public=True, queue=True)
            async def queued(self, run, image) -> None:
                await run.sleep("rest", 1)
                studio.made += [image] * bool(image)

            @saga
            async def parent(self, run):
                other = self.node.entity(Thumb, "other")
                await run.child("make", other, Thumb.queued, Image())

        self.cls = Thumb

    async def live(self, seconds):
        """Let time pass, and start the host again after each death."""
        sim, end = self.sim, self.sim.wall() + seconds
        while sim.wall() < end and self.kills < 30:
            with trio.CancelScope() as self._scope:
                if not self._is_dead:
                    await trio.sleep(20)
                    await sim.skip(max(end - sim.wall(), 0))
            if self._is_dead:
                await sim.crash("a")
                sim.store("db").up()
                self._is_dead, self.kills = False, self.kills + 1
                await trio.sleep(2)
                await sim.restart("a")


@Promise("host-killing-work-held")
@pytest.mark.parametrize("way", ["post", "child", "plain", "queued", "queued run"])
@pytest.mark.usefixtures("own_names")
@once
async def test_it_is_held(sim, way):
    studio = Studio(sim)
    node = await sim.start("a", entities=[studio.cls], store="db")
    with trio.move_on_after(1):
        await node.entity(studio.cls, "k").call(studio.cls.begin, way)
    await studio.live(HOUR / 2)
    assert 5 <= studio.kills <= (14 if way in ("post", "child") else 6)
    assert not studio.made
    studio.is_bad = False
    await studio.live(4 * HOUR)
    assert len(studio.made) == 1
