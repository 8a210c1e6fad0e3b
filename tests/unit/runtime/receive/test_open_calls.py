"""Answers to the calls that a node has received."""

from __future__ import annotations

import pytest

from clusterkit import GenServer, call
from clusterkit.errors import RemoteFault
from tests.unit.nodes import pair, statistics_of, virtual


class Maker(GenServer):
    @call
    def plain(self):
        return object()

    @call
    async def serial(self):
        return object()

    @call(concurrent=True)
    async def beside(self):
        return object()


@pytest.mark.parametrize("handler", [Maker.plain, Maker.serial, Maker.beside])
@pytest.mark.parametrize("is_local", [False, True])
@virtual
async def test_a_caller_learns_that_its_answer_cannot_be_encoded(handler, is_local):
    async with pair(actors={"x": Maker}, copy_local=True) as (a, b):
        with pytest.raises(RemoteFault, match="EncodeError: cannot send the result"):
            await (b if is_local else a).ref(Maker, "x", at="b").call(handler)
        assert statistics_of(b, "x").restarts == 0
