"""Commands get around no guard of `call`, and their errors and edits keep secrets."""

import json
from dataclasses import dataclass, field
from typing import Literal

import pytest
from pydantic import SecretStr

from clusterkit import Config, DurableEntity, Middleware, Rejected, call
from clusterkit.errors import ClusterError

URL = "postgresql://shop:sesame@db/shop"


@dataclass
class Account:
    token: SecretStr | None = None
    codes: dict[str, Literal["a"]] = field(default_factory=dict, repr=False)
    url: str = ""


class Payments(DurableEntity[Account], kind="payments", version=2):
    @staticmethod
    def migrate(old, version):
        return {"url": str(int(old["token"]))}

    @call
    def pay(self): ...


class Notes(DurableEntity[dict[str, Literal["a"]]], kind="notes"): ...


class Diary(Notes, kind="diary"):
    __clusterkit_secret__ = True


class NoCalls(Middleware):
    targets = None

    def incoming(self, message):
        is_call = message.actor == "command" and message.event in {"call", "cast"}
        if (
            is_call
            and self.targets
            and message.kwargs["target"].startswith(self.targets)
        ):
            raise Rejected("tools may not do that here")


@pytest.fixture
def guard():
    return NoCalls()


@pytest.fixture
def config():
    return Config()


@pytest.fixture
async def foo(start_node, sqlite_url, guard, config):
    options = {"store": sqlite_url, "middleware": [guard], "config": config}
    async with start_node("foo", entities=[Payments, Notes, Diary], **options) as node:
        yield node


async def put(node, name, version, state):
    row = json.dumps({"version": version, "state": state}).encode()
    await node.store.save_encoded(*name.split("/"), 0, row)


async def test_a_guard_of_call_refuses_what_reads_or_changes_state(at_foo, guard, home):
    guard.targets = "payments"
    for line in (
        "show payments",
        "show payments/ann",
        "entity list payments",
        "entity find payments url=a",
        f"entity export payments {home}/rows.jsonl",
        "entity delete payments/ann --yes",
        "reminders drop --of payments",
        "jobs run payments",
    ):
        assert "tools may not do that here" in (await at_foo(*line.split())).err, line
    assert (await at_foo("entity", "list", "notes")).status == 0
    assert (await at_foo("reminders")).status == 0


async def test_the_error_of_a_row_has_no_secret(foo, at_foo, caplog):
    await put(foo, "payments/old", 1, {"token": "sesame"})
    await put(foo, "payments/odd", 2, {"codes": {"sesame": "sesame"}})
    await put(foo, "diary/odd", 1, {"day": "sesame"})
    for line, error in {
        "show payments/old": "raised ValueError at",
        "show payments/odd": "state.codes[<hidden>]",
        "show diary/odd": "<hidden>",
        f"check payments {__name__}:Payments": "its text is hidden",
    }.items():
        ran = await at_foo("entity", *line.split())
        assert error in ran.out
        assert "sesame" not in ran.out + ran.err
    with pytest.raises(ClusterError, match="its text is hidden"):
        await foo.entity(Payments, "old").within(1).call(Payments.pay)
    assert "sesame" not in caplog.text


@pytest.mark.parametrize("config", [Config(show_values=False)])
async def test_rewrite_shows_no_value_if_the_node_forbids_that(foo, at_foo):
    await put(foo, "notes/odd", 1, {"day": "sesame"})
    ran = await at_foo("entity", "rewrite", "notes")
    assert "<hidden>" in ran.err
    assert "sesame" not in ran.out + ran.err


async def test_the_password_of_a_url_is_hidden_and_survives_an_edit(foo, at_foo, home):
    await put(foo, "payments/ann", 2, {"url": URL})
    shown = (await at_foo("entity", "show", "payments/ann", "--json")).out
    assert "shop:**********@db" in shown
    file = home / "edit.json"
    file.write_text(shown.replace("@db", "@other"))
    assert "has the mask" in (await at_foo("entity", "edit", "payments/ann", file)).err
    file.write_text(shown.replace('"url"', '"token": "new", "url"'))
    assert (await at_foo("entity", "edit", "payments/ann", file)).status == 0
    _, row = await foo.store.load_encoded("payments", "ann")
    assert json.loads(row)["state"] == {"token": "new", "codes": {}, "url": URL}
