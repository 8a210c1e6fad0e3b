"""A start skips the check of an actor's settings only for the built-in defaults."""

import pytest

from clusterkit import GenServer
from clusterkit.errors import ConfigError
from tests.unit.nodes import alone, virtual


class Idle(GenServer):
    pass


@pytest.mark.parametrize("cls", [GenServer, Idle])
@virtual
async def test_a_setting_that_is_changed_on_a_class_later_is_checked(cls, monkeypatch):
    async with alone() as node:
        monkeypatch.setattr(cls, "mailbox", 0)
        with pytest.raises(ConfigError, match=r"Idle\.mailbox must be"):
            await node.start("idle", Idle)
