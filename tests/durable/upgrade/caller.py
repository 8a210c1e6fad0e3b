"""Keeps the accounts busy until SIGTERM, on either release of clusterkit.

    python caller.py NAME client|node ADDRESS…

It appends each request to `requests.jsonl`, with the lines that it must cause, and repeats
the requests of other callers. Any error ends it.
"""

import asyncio  # noqa: TID251 - the application runs on it
import json
import logging
import random
import signal
import sys
from datetime import UTC, datetime
from itertools import count
from pathlib import Path, PurePosixPath
from uuid import UUID, uuid4

from accounts import KEYS, Account, Note, Order, Tally, engine, mailbox

from clusterkit import aio, blocking

NAME, ROLE, *NODES = sys.argv[1:]
RUN = f"{NAME}-{uuid4().hex[:6]}"
REQUESTS = Path("requests.jsonl")
WORKERS = 5


def record(file, **fields):
    with Path(file).open("a") as out:
        out.write(json.dumps(fields) + "\n")


async def send(node, handler, key, text, to, note):
    """Make a request with an idempotency key, and return its answer."""
    account = node.entity(Account, key).idempotent(text)
    if handler == "post":
        return await account.post(Account.note, note)
    arguments = {"note": [note], "send": [text, to]}.get(handler, [text])
    return await account.call(getattr(Account, handler), *arguments)


async def use_old_feature(node, key, text):
    to = random.choice(KEYS)
    effects = {
        "note": [],
        "post": [],
        "send": [(to, "received")],
        "plan": [(key, "due")],
        "begin": [(key, "half"), (key, "done")],
    }
    handler, note = random.choice([*effects]), Note(text=text)
    request = [handler, key, text, to]
    answer = await send(node, *request, note)
    lines = [(key, text), *((at, f"{text} {word}") for at, word in effects[handler])]
    record(REQUESTS, request=request, id=str(note.id), answer=answer, lines=lines)


async def repeat(node, _key, _text):
    earlier = [line for line in REQUESTS.read_text().split("\n")[:-1] if '"id"' in line]
    first = json.loads(random.choice(earlier))
    note = Note(text=first["request"][2], id=UUID(first["id"]))
    assert await send(node, *first["request"], note) == first["answer"], first
    record(REQUESTS, repeats=first["request"], lines=[])


async def call_without_key(node, key, text):
    answer = await node.entity(Account, key).call(Account.note, Note(text=text))
    record(REQUESTS, answer=answer, lines=[(key, text)])


async def order(node, key, text):
    def post():
        with engine.begin() as db:
            account = blocking.using(db).entity(Account, typed_key)
            account.post(Account.order, Order(text))

    typed_key = int(key) if key.isdigit() else UUID(key)
    account = node.entity(Account, typed_key)
    if random.getrandbits(1):
        await asyncio.to_thread(post)
    else:
        await account.call(Account.order, Order(text))
        assert text in [e.value for e in await account.read(Account.statement)]
    lines = [(key, text + word) for word in ("", " sold", " shipped")]
    record(REQUESTS, sells=text, lines=lines)


async def export(node, key, text):
    exporter = node.entity(Account, text)
    await exporter.post(Account.export, text, key)
    answer = await exporter.within(100).result(Account.export)
    record(REQUESTS, sells=text, answer=answer, lines=[(key, text)])


async def stumble(node, key, text):
    await node.entity(Account, key).post(Account.stumble, text)
    record(REQUESTS, lines=[(key, text)])


async def cast(node, key, text):
    await node.entity(Tally, key).cast(Tally.add, text)
    record(REQUESTS, casts=text, key=key, at=str(datetime.now(UTC)), lines=[])


async def queue(node, _key, text):
    desk, paths = node.entity(Account, "desk"), [f"{text}a", f"{text}b"]
    runs = [await desk.post(Account.file, PurePosixPath(p)) for p in paths]
    answers = [await desk.within(100).result(Account.file, key=r) for r in runs]
    assert answers == sorted(answers)
    for path, answer in zip(paths, answers, strict=True):
        record(REQUESTS, sells=path, answer=answer, lines=[("desk", path)])


async def undo(node, _key, text):
    hotel = node.entity(Account, text)
    await hotel.post(Account.book, text)
    while not (await hotel.call(Account.books))["journal"]:
        await asyncio.sleep(0.05)
    await hotel.call(Account.withdraw)
    record(REQUESTS, sells=text, lines=[(text, f"{text} booked")])
    record(REQUESTS, sells=f"{text} back", lines=[(text, f"{text} cancelled")])


async def rush(node, _key, text):
    account = node.entity(Account, text)
    await account.post(Account.rush, text, random.randrange(4))
    answer = await account.within(100).result(Account.rush)
    record(REQUESTS, sells=text, answer=answer, lines=[(text, text)])


async def pause(node, _key, text):
    account = node.entity(Account, text)
    await account.call(Account.enable, False)
    await account.post(Account.mail, text)
    while not (await node.limit_usage(mailbox(text))).waiting:
        await asyncio.sleep(0.05)
    await account.call(Account.enable, True)
    answer = await account.within(100).result(Account.mail)
    record(REQUESTS, sells=text, answer=answer, lines=[(text, text)])


async def work(node, number, stop):
    """Take the actions in turn, so that a round of the workers has each of them."""
    actions = [use_old_feature, order, cast, use_old_feature, export, repeat]
    actions += [use_old_feature, stumble, call_without_key, queue, undo, cast]
    actions += [rush, pause, order]
    loop = asyncio.get_running_loop()
    for serial in count():
        action, began = actions[(3 * number + serial) % len(actions)], loop.time()
        await action(node, random.choice(KEYS), f"{RUN}.{number}.{serial}")
        took = {"action": action.__name__, "seconds": loop.time() - began}
        record("ends.jsonl", worker=f"{NAME}.{number}", **took)
        if stop.is_set():
            return
        await asyncio.sleep(0.4)


async def watch(node, key, stop):
    """Follow a journal, and after the stop go on until the feed has shown all of it."""
    account, seen = node.entity(Account, key), []

    async def follow(updates):
        async for update in updates:
            if update.is_snapshot:
                assert update.value[: len(seen)] == seen
                seen[:] = update.value
            else:
                seen.append(update.value[1])
                assert update.value[0] == len(seen)

    # A node that knows no host yet would wait 5 s here, whereas its calls wait 30 s.
    async with (
        account.within(30).subscribe(Account.lines) as updates,
        asyncio.TaskGroup() as group,
    ):
        following = group.create_task(follow(updates))
        await stop.wait()
        journal = (await account.call(Account.books))["journal"]
        while len(seen) < len(journal):
            await asyncio.sleep(0.05)
        assert seen[: len(journal)] == journal
        following.cancel()


async def main():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    if ROLE == "client":
        opening = aio.create_client(NAME, nodes=NODES)
    else:
        opening = aio.create_cluster(NAME, port=0, seeds=NODES)
    async with opening as node, asyncio.TaskGroup() as group:
        for number in range(WORKERS):
            group.create_task(work(node, number, stop))
        for key in KEYS[::4]:
            group.create_task(watch(node, key, stop))


logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
random.seed(NAME)
asyncio.run(main())
