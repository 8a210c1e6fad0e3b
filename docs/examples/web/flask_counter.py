"""A Flask view that calls an actor. Each web process has a client of its own.

cluster-cli run hub --port 7022 --actor counter=flask_counter:Counter
gunicorn --workers 2 flask_counter:app
"""

from __future__ import annotations

import os
from typing import Any

from flask import Flask

from clusterkit import GenServer, blocking, call

HUB = os.environ.get("HUB", "hub@127.0.0.1:7022")


class Counter(GenServer):
    value = 0

    @call
    async def add(self, n: int) -> int:
        self.value += n
        return self.value


app = Flask(__name__)
client = blocking.process_client("web-{host}-{pid}", nodes=[HUB])
counter = client.ref(Counter, "counter", at=HUB)


@app.post("/add/<int:n>")
def add(n: int) -> dict[str, Any]:
    return {"total": counter.call(Counter.add, n), "process": client.name}
