"""Logs outlast an edit of the line breaks in a dump, which changes their anchors."""

import re
import shutil
import sqlite3
from contextlib import closing

import pytest

from tests.durable.kept_logs import KEPT, NOTES, LaterShop, Shop, stored_entries
from tests.store.nodes import node_with

EDITS = {
    "no blank lines": lambda text: re.sub(r"\n+", "\n", text),
    "CRLF": lambda text: text.replace("\n", "\r\n"),
    "both": lambda text: re.sub(r"\n+", "\r\n", text),
}


async def notes(node, key):
    entries = await node.entity(LaterShop, key).read(LaterShop.notes)
    return [(entry.number, entry.value) for entry in entries]


async def use_restored(url):
    async with node_with(url, entities=[LaterShop]) as node:
        database, clean = node.store.database(), node.store.log_cleaner().clean
        assert {key: await notes(node, key) for key in NOTES} == NOTES
        assert await node.entity(LaterShop, "ann").call(Shop.note, "new") == [3]
        await clean(sweeps=True)
        assert await stored_entries(node) == 6
        # The restored view, like the release that made it, knows only the exact anchor.
        assert await database.read("select count(*) from ck_entity_log") == [(6,)]


@pytest.mark.parametrize("edit", EDITS.values(), ids=EDITS)
async def test_an_edited_dump_loses_no_entry(postgres, edit):
    postgres.execute("drop schema if exists kept_logs cascade")
    postgres.execute(edit((KEPT / "postgres.sql").read_text(encoding="utf-8")))
    await use_restored(f"{postgres.url()}&schema=kept_logs")


@pytest.mark.parametrize("edit", EDITS.values(), ids=EDITS)
async def test_the_same_edit_in_sqlite_loses_no_entry(sqlite_url, edit):
    with closing(sqlite3.connect(shutil.copy(KEPT / "store.db", sqlite_url))) as file:
        file.create_function("edit", 1, edit)
        file.executescript("update ck_reminder set key = edit(key)")
    await use_restored(sqlite_url)
