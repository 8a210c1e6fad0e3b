"""The mailer in the docstring of `GenServer` loses only the mails that crash it."""

import pytest
import trio

from clusterkit import GenServer, Rejected, call, cast
from clusterkit.testing import simulated

from .docstrings import example


class Smtp(GenServer):
    def __init__(self, sent):
        self.sent = sent

    @call
    def deliver(self, address):
        if "@" not in address:
            raise Rejected(address)
        self.sent.append(address)


@pytest.mark.parametrize("gap", [1, 0], ids=["a second apart", "at once"])
@simulated(seeds=[0])
async def test_bad_addresses_cost_no_good_mail(sim, gap):
    names = {"GenServer": GenServer, "cast": cast, "__name__": __name__}
    exec(example(GenServer, 1), names)
    cls, sent = names["Mailer"], []
    node = await sim.start("app")
    relay = await sim.start("relay", seeds=["app@app:7022"])
    await relay.start("smtp", Smtp, sent)
    mailer = await node.start("mailer", cls)
    await trio.sleep(2)

    for _ in range(6):
        await mailer.cast(cls.send, "nobody")
        await trio.sleep(gap)
    good = [f"{number}@example.com" for number in range(20)]
    for address in good:
        await mailer.cast(cls.send, address)
    await trio.sleep(10)
    assert sent == good
