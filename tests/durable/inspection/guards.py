"""A middleware that refuses the requests for one kind of entity."""

from __future__ import annotations

from clusterkit import Middleware, Rejected

from .repairs import Account

RULES = {
    "name": lambda message: message.actor == "payments",
    "prefix": lambda message: message.actor.startswith("payments/"),
    "key": lambda message: message.actor == "payments/ann",
    "class": lambda message: message.type is Account,
    "public events": lambda message: not message.event.startswith("_"),
}


class Guard(Middleware):
    def __init__(self, rule=RULES["name"]):
        self.rule = rule
        self.seen = []

    def incoming(self, message):
        self.seen.append(message)
        if self.rule(message) and message.role != "member":
            raise Rejected(f"{message.peer} may not use payments")
