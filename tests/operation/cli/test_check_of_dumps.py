"""The real `entity check` loads a value of `dump` as a host would."""

from tests.durable.hosts import ROOT, Hosts
from tests.operation.cli.releases_python import python

SOURCE = """
from dataclasses import dataclass
from enum import StrEnum
from clusterkit import Entity, call

Plan = StrEnum("Plan", "PRO")

@dataclass
class Wallet:
    {name}: int = 0

class Account(Entity, kind="account"):
    value = None

    def dump(self):
        return self.value

    def load(self, value: tuple[Plan, Wallet]):
        assert value[0] is Plan.PRO
        self.value = value

    @call
    async def fill(self):
        self.value = Plan.PRO, Wallet(500)
        await self.save()
"""


async def test_load_gets_members_and_a_renamed_field_is_reported(tmp_path):
    for module, name in ("bank", "amount"), ("renamed", "cents"):
        (tmp_path / f"{module}.py").write_text(SOURCE.format(name=name))
    with Hosts(tmp_path, str(tmp_path / "app.db")) as hosts:
        await hosts.start("a", "account=bank:Account")
        async with hosts.client() as client:
            await client.call("account/ann", "fill")
        port = hosts.addresses["a"].rpartition(":")[2]
        words = "-m", "clusterkit", "-p", port, "entity", "check", "account"
        same = await python(ROOT, tmp_path, *words, "bank:Account")
        renamed = await python(ROOT, tmp_path, *words, "renamed:Account")
    assert (same.returncode, renamed.returncode) == (0, 1)
    assert b"lacks 'cents', and has 'amount'" in renamed.stdout
