"""The web application of `test_real_workers.py`. Each worker hosts the polls, and has no seeds."""

import os
from typing import Annotated

from fastapi import Depends, FastAPI

from clusterkit import ActorRef, Config, aio, call
from clusterkit.aio import web


class Poll(aio.StatefulEntity[int], kind="poll"):
    @call
    def vote(self, votes: int) -> int:
        self.state += votes
        return self.state


# On a busy machine no worker may look dead, and a first call must outlast the start.
config = Config(dead_after=600, call_timeout=60)
options = {"entities": [Poll], "store": os.environ["STORE"], "config": config}
app = FastAPI(lifespan=web.lifespan("web-{random}", port=0, **options))


@app.post("/{key}/{votes}")
async def vote(poll: Annotated[ActorRef[Poll], Depends(web.entity(Poll))], votes: int):
    return {"count": await poll.call(Poll.vote, votes), "worker": os.getpid()}
