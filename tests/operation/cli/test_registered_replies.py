"""`call` shows instances of registered classes, without their secrets."""

import json

import pytest
from pydantic import BaseModel, Field, PrivateAttr, RootModel, SecretStr

from clusterkit import GenServer, call, register


class Token(SecretStr):
    pass


class Spot:
    def __init__(self, row, shelf):
        self.row, self.shelf = row, shelf


class Codes(RootModel[list[bytes]]):
    pass


class Hamper(BaseModel, extra="allow", arbitrary_types_allowed=True):
    total: int = 3
    spot: Spot = Spot(1, 2)
    codes: Codes = Codes([b"x"])
    token: Token = Token("swordfish")
    excluded: str = Field("swordfish", exclude=True)
    unprinted: str = Field("swordfish", repr=False)
    _private: str = PrivateAttr("swordfish")


class Packer(GenServer):
    @call
    async def pack(self):
        return [Hamper(note="gift")]


@pytest.fixture
async def foo(start_node, own_names):
    register(Token, encode=Token.get_secret_value, decode=Token)
    register(Spot, encode=vars, decode=lambda content: Spot(**content))
    register(Codes)
    register(Hamper)
    async with start_node("foo", actors={"packer": Packer}) as node:
        yield node


@pytest.mark.parametrize(
    ("form", "terminal"), [([], True), ([], False), (["--json"], True)]
)
async def test_a_model_is_an_object_without_its_secrets(at_foo, form, terminal):
    ran = await at_foo("call", "packer", "pack", *form, terminal=terminal)
    assert "swordfish" not in ran.out + ran.err
    is_plain = terminal and not form
    assert (json.loads(ran.out) if is_plain else ran.data) == [
        {
            "total": 3,
            "spot": {"row": 1, "shelf": 2},
            "codes": [{"base64": "eA=="}],
            "token": "**********",
            "note": "gift",
        }
    ]
