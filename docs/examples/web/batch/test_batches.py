import asyncio
from functools import partial

from batches import Batch
from documents import Document
from fake_model import model_client

from clusterkit import ActorRef
from clusterkit.testing.aio import AioSimulation, simulated


async def summaries(batch: ActorRef[Batch]) -> list[tuple[str, str | None]]:
    entries = await batch.read(Batch.summaries, limit=1000)
    return sorted((entry.value.name, entry.value.text) for entry in entries)


@simulated(seeds=[0])
async def test_batches_take_turns_and_survive_a_kill(sim: AioSimulation) -> None:
    documents = partial(Document, model_client())
    node = await sim.start("host", entities=[Batch, documents], store="db")
    large, small = node.entity(Batch, "large"), node.entity(Batch, "small")
    files = {f"{n}.txt": f"text {n}" for n in range(200)}
    await large.call(Batch.submit, "acme", files)
    await asyncio.sleep(5)

    await small.call(Batch.submit, "tiny", {"good": "<p>Hello</p>", "empty": ""})
    await asyncio.sleep(5)
    assert await summaries(small) == [("empty", None), ("good", "Hello")]
    assert 0 < len(await summaries(large)) <= 50

    await sim.crash("host")
    node = await sim.restart("host")
    await asyncio.sleep(90)
    assert await summaries(node.entity(Batch, "large")) == sorted(files.items())
