"""The users of a program: they send its requests, watch it, and look at it in the end."""

from collections import Counter
from contextlib import suppress
from random import Random

import trio

from clusterkit import Rejected
from clusterkit.errors import ClusterError, NodeDown, RemoteFault
from tests.entities.twin.deployment import until
from tests.entities.twin.features import FEATURES, STEP
from tests.entities.twin.outside import Due
from tests.entities.twin.program import reference

TIMEOUT = 7
"""For a call to a plain entity or a pool. A move waits for a call of up to 7.5 s."""

ERRORS = {"reject": Rejected, "crash": RemoteFault}
"""The features whose requests must fail."""


class Users:
    def __init__(self, case, classes, deployment, outside, front_door):
        """`front_door` is the client or member that they ask, or None for any host."""
        self.case, self.classes, self.thing = case, classes, classes.thing
        self.deployment, self.outside, self.front_door = deployment, outside, front_door
        self.rng = Random(outside.sim.seed)
        self._watched = {}

    async def _node(self):
        await until(lambda: self.deployment.ready)  # see `NO_HOST`
        return self.front_door or self.rng.choice(list(self.deployment.ready.values()))

    def _ref(self, node, key):
        return reference(node, self.case, self.classes, key)

    async def ask(self, number, request, zero):
        await trio.sleep_until(zero + request.at)
        feature, key = FEATURES[request.feature], self.case.keys[request.key]
        name, node = f"{feature.name} {number}", await self._node()
        now = self.outside.sim.now
        self.outside.first_asked.setdefault(key, now)
        for effect, delay in feature.effects(name, request.seconds):
            self.outside.dues[key, effect].append(Due(now, now + delay))
        await self._step(node, key, feature.name, name, request.seconds)
        if feature.then:
            await trio.sleep(STEP)
            node = await self._node()
            await self._step(node, key, feature.then, name, request.seconds)

    async def _step(self, node, key, step, name, seconds):
        self.outside.say(f"{node.name} asks {key:.12}: {step} as {name}, {seconds} s")
        self.deployment.requests[node.name] += 1
        try:
            answer = await self._send(node, key, step, name, seconds)
            if step in ERRORS or answer not in (name, None):
                self.outside.surprise("wrong answer", f"{name} got {answer!r}")
        except ClusterError as error:
            if not isinstance(error, ERRORS.get(step, ())):
                self.outside.surprise("failed", f"{name} of {key:.12}: {error!r}")
        await trio.sleep(0.1)
        self.deployment.requests[node.name] -= 1

    async def _send(self, node, key, step, name, seconds):
        ref, thing = self._ref(node, key), self.thing
        match step:
            case "news":
                with suppress(NodeDown):  # it counts as lost; see `LOST_NEWS`
                    await node.channels.send("news.today", name)
                return None
            case "cast":
                return await ref.cast(thing.hear, name)
            case "concurrent":
                return await ref.call(thing.beside, name)
            case "untyped":
                await node.cast(ref.name, "anything", name)
                return await node.call(ref.name, "anything", name)
            case "post":
                return await ref.post(thing.do, step, name, seconds)
            case "repeat":
                return await ref.idempotent(name).call(thing.do, step, name, seconds)
            case "queue":
                run = await ref.post(thing.queued, name)
                return await ref.within(30).result(thing.queued, key=run)
        if self.case.base != "durable":
            ref = ref.within(TIMEOUT)
        return await ref.call(thing.do, step, name, seconds)

    async def watch(self, key):
        """Follow the feed. As a browser does, come back if the web server has stopped."""
        while True:
            node = await self._node()
            scope = self.deployment.streams[node.name] = trio.CancelScope()
            with suppress(NodeDown), scope:  # see `NO_HOST`
                async with self._ref(node, key).subscribe(self.thing.live) as updates:
                    async for update in updates:
                        self._watched[key, "feed"] = update.value.counts
            await trio.sleep(1)

    async def look(self):
        """Note each view of each key. The offers come first, since a read starts an entity."""
        case, views, node = self.case, self.outside.views, await self._node()
        host = next(iter(self.deployment.ready.values()))
        views.update(self._watched)
        for number, key in enumerate(case.keys if "offer" in case.features else ()):
            self.outside.offers[key] = len(host.services.all(f"offer-{number}"))
        used = {key for key, _ in self.outside.times}
        for key in sorted(used, key=case.keys.index):
            ref = self._ref(node, key)
            if case.base != "worker":
                views[key, "state"] = (await ref.call(self.thing.read)).counts
            if case.via:
                ledger = self.classes.ledger
                book = await node.entity(ledger, key).call(ledger.read)
                views[key, "ledger"] = book.counts
            if "log" in case.features and views[key, "state"]:
                entries = await ref.read(self.thing.history, limit=1000)
                views[key, "log"] = Counter(entry.value for entry in entries)
        if "index" in case.features:
            page = await node.find(self.thing, order="total")
            found = {one.key: one.state.counts for one in page.items}
            views.update({(key, "index"): found.get(key, {}) for key in used})
