from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Annotated, Any

from batches import Batch, Summary
from documents import Document
from fake_model import model_client
from fastapi import Body, Depends, FastAPI, Query
from fastapi.responses import FileResponse

from clusterkit import ActorRef, Config
from clusterkit.aio import web


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, Any]]:
    async with model_client() as model:
        documents = partial(Document, model)
        async with web.lifespan(
            "batches",
            port=0,
            entities=[Batch, documents],
            store="batches.db",
            config=Config(max_entities=2500),  # bounds the memory in an outage, too
        )(app) as state:
            yield state


app = FastAPI(lifespan=lifespan, exception_handlers=web.ERRORS)
app.get("/")(lambda: FileResponse("upload.html"))
BatchRef = Annotated[ActorRef[Batch], Depends(web.entity(Batch))]
Tenant = Annotated[str, Query(pattern=r"^\w{1,32}$")]
Files = Annotated[dict[str, str], Body(max_length=1000)]


@app.put("/batches/{key}", status_code=202)
async def upload(batch: BatchRef, tenant: Tenant, files: Files) -> None:
    await batch.call(Batch.submit, tenant, files)


@app.get("/batches/{key}/progress", response_class=web.EventStream)
async def progress(batch: BatchRef) -> web.EventStream:
    return web.EventStream(batch, Batch.progress)


@app.get("/batches/{key}/summaries")
async def summaries(batch: BatchRef) -> list[Summary]:
    return [entry.value for entry in await batch.read(Batch.summaries, limit=1000)]


@app.post("/batches/{key}/cancel")
async def cancel(batch: BatchRef) -> None:
    await batch.call(Batch.cancel)
