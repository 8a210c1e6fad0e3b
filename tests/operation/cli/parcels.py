"""A durable entity with indexes of several types, for `entity find`."""

import json
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum
from uuid import UUID

from clusterkit import DurableEntity

NOON = "2026-07-01T12:00:00.000000Z"


class Status(Enum):
    OPEN = "open"
    HELD_UP = "stuck"
    NONE = "none"


@dataclass
class State:
    status: Status | None = None
    user: str | None = None
    size: int = 0
    paid: bool = False
    id: UUID | None = None
    at: datetime | None = None
    shop: str = ""
    pin: str = field(default="", repr=False)


INDEXES = [("status", "at"), ("paid", "user"), "user", "size", "id", ("shop", "pin")]


class Parcel(DurableEntity[State], kind="parcel", index=[*INDEXES, "pin"]): ...


async def put(node, key, **values):
    state = vars(State()) | {"status": "stuck", "at": NOON, "pin": "1234"} | values
    row = json.dumps({"version": 1, "state": state}).encode()
    revision, _ = await node.store.load_encoded("parcel", key)
    await node.store.save_encoded("parcel", key, revision, row)
