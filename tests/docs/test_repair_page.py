"""An operator follows the how-to on repairing an entity, with real processes."""

import os
import shlex
import shutil
import sqlite3
import sys
from contextlib import closing

from .checkouts import ROOT, Checkout, script
from .follower import Follower, commands
from .pages import blocks

PAGE = ROOT / "docs" / "how-to" / "repair-an-entity.md"


def test_a_stuck_order_is_repaired_and_its_customer_erased(tmp_path):
    typed = [c for b in blocks(PAGE) if b.language == "sh" for c in commands(b.text)]
    assert all(" 7022 " in command for command in typed)  # the follower replaces it
    folder = tmp_path / "shop"
    (folder / "bin").mkdir(parents=True)
    shutil.copy(ROOT / "docs" / "examples" / "orders.py", folder)
    program = f'exec {shlex.quote(sys.executable)} -m clusterkit "$@"'
    script(folder / "bin" / "cluster-cli", f"#!/bin/sh\n{program}\n")
    env = os.environ | {"PYTHONPATH": str(ROOT), "VISUAL": "sed -i s/Germany/DE/"}
    operator = Follower(Checkout(folder, env), tmp_path)
    try:
        operator.follow("```sh\ncluster-cli cookie new\n```")
        operator.follow(PAGE.read_text(encoding="utf-8"))
    finally:
        operator.close()

    for file in folder.glob("shop.db*"):
        assert b"ann@example.com" not in file.read_bytes()
    with closing(sqlite3.connect(folder / "shop.db")) as store:
        assert store.execute("select kind, key from ck_entity").fetchall() == [
            ("order", "17")
        ]
        assert store.execute("select * from ck_post").fetchall() == []
