"""An aiohttp server with a node; its argument is the number of a listening socket."""

import os
import socket
import sys

from aiohttp import web

from clusterkit import aio

HUB = os.environ["HUB"]
NODE = web.AppKey("node", aio.AioNode)


async def lifespan(app):
    async with aio.create_cluster("web-{pid}", port=0, seeds=[HUB]) as app[NODE]:
        yield


async def add(request):
    n = int(request.match_info["n"])
    total = await request.app[NODE].call(f"counter@{HUB}", "add", n)
    return web.json_response({"total": total})


if __name__ == "__main__":
    app = web.Application()
    app.cleanup_ctx.append(lifespan)
    app.router.add_post("/add/{n}", add)
    web.run_app(app, sock=socket.socket(fileno=int(sys.argv[1])))
