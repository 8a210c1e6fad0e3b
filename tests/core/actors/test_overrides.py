"""A plain method over a `@cast` is refused, since no sender would learn of its lost casts."""

import pytest

import clusterkit
from clusterkit import aio, call, cast
from clusterkit.errors import ConfigError, NoSuchHandler
from clusterkit.testing import simulated


@pytest.fixture(params=[clusterkit.GenServer, aio.GenServer, aio.Entity])
def base(request):
    return request.param


class Counting:
    value = 0

    @cast
    def add(self, n):
        self.value += n

    @call
    def total(self):
        return self.value


class Doubling:
    def add(self, n):
        self.value += 2 * n


def test_a_plain_method_over_a_cast_is_refused(base):
    counter = type("Counter", (Counting, base), {})
    for bases, body in (
        ((counter,), {"add": Doubling.add}),
        ((counter,), {"add": staticmethod(print)}),
        ((Doubling, counter), {}),
        ((Doubling, Counting, base), {}),
    ):
        with pytest.raises(ConfigError, match=r"Capped\.add overrides .* add = None"):
            type("Capped", bases, body)


def test_a_name_is_free_once_its_handler_is_removed(base):
    closed = type("Closed", (Counting, base), {"add": None})
    assert "add" not in type("Helped", (Doubling, closed), {})._clusterkit_handlers


@pytest.mark.parametrize("front", [clusterkit, aio])
@simulated(seeds=[0])
async def test_other_overrides_work(sim, front):
    class Marked(Doubling, Counting, front.GenServer):
        @cast
        def add(self, n):
            Doubling.add(self, n)

    class Audited(Doubling, Counting, front.GenServer):
        def handle_cast(self, event, args, kwargs):
            getattr(self, event)(*args)

    class Heir(Audited):
        def add(self, n):
            self.value += 3 * n

    class Secret(Counting, front.GenServer):
        def total(self): ...

    actors = {"marked": Marked, "audited": Audited, "heir": Heir, "secret": Secret}
    node = await sim.start("a", actors=actors)
    for name, total in (("marked", 2), ("audited", 2), ("heir", 3)):
        await node.cast(name, "add", 1)
        assert await node.call(name, "total") == total
    with pytest.raises(NoSuchHandler):
        await node.call("secret", "total")
