"""A kind with an enum in its state, for real hosts of this and the previous release."""

from dataclasses import dataclass
from enum import Enum

from clusterkit import DurableEntity, call

Status = Enum("Status", "NEW PAID SHIPPED")
Carrier = Enum("Carrier", {"POST": "post"}, type=str)
"""For such an enum, a host refuses a history without the entry `=members`."""


@dataclass
class Parcel:
    status: Status = Status.NEW


class Shipment(DurableEntity[Parcel], kind="shipment"):
    @call
    def ship(self, carrier: Carrier) -> None:
        self.state.status = Status.SHIPPED

    @call
    def status(self) -> str:
        return self.state.status.name
