"""Nodes of a cluster over HTTP, each with a real server."""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio
from starlette.applications import Starlette

from clusterkit import web

from .http_node import COOKIE

SECRET = "an operator's secret"
FAST = 0.05


@asynccontextmanager
async def served(name, seeds=(), *, path="/cluster", **options):
    """Run a node whose pages are mounted in another application."""
    options = {"cookie": COOKIE, "interval": FAST, "allow": ["127.0.0.1"], **options}
    outer = Starlette()
    async with trio.open_nursery() as nursery:
        url = await nursery.start(web.serve, outer, "127.0.0.1:0")
        async with web.create_http_cluster(
            name, url + path, seeds=seeds, **options
        ) as cluster:
            outer.mount(path, web.app(cluster, operator_secret=SECRET, public=True))
            yield cluster
        nursery.cancel_scope.cancel()


def alive(cluster):
    return sorted(cluster.members.alive())
