"""Runs the web examples under their servers, beside a hub of the test."""

from __future__ import annotations

import importlib.util
import os
import socket
import subprocess
import sys
from contextlib import ExitStack, asynccontextmanager

import httpx
import trio

from tests.docs.checkouts import ROOT
from tests.integration.nodes import COOKIE

EXAMPLES = ROOT / "docs" / "examples" / "web"


def load(name):
    """Import an example, for the classes of its actors."""
    spec = importlib.util.spec_from_file_location(name, EXAMPLES / f"{name}.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def environment(hub, folder=EXAMPLES):
    """Return the variables for a process that connects to the hub."""
    return {
        **os.environ,
        "CLUSTERKIT_COOKIE": COOKIE,
        "HUB": hub.address,
        "PYTHONPATH": os.pathsep.join([str(ROOT), str(folder)]),
    }


@asynccontextmanager
async def server(hub, *command, folder=EXAMPLES):
    """Run a server; `{fd}` in its command is a socket. Yield a client for it.

    At the end the server gets a SIGTERM, and has to exit.
    """
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port, number = listener.getsockname()[1], listener.fileno()
        process = await trio.lowlevel.open_process(
            [sys.executable, "-m", *(word.format(fd=number) for word in command)],
            cwd=folder,
            env=environment(hub, folder),
            pass_fds=[number],
            stdout=subprocess.DEVNULL,
        )
    try:
        async with httpx.AsyncClient(
            base_url=f"http://127.0.0.1:{port}", timeout=60, trust_env=False
        ) as client:
            yield client
        process.terminate()
        with trio.fail_after(30):
            await process.wait()
    finally:
        with trio.CancelScope(shield=True):
            if process.returncode is None:
                process.kill()
            await process.wait()


class Processes(ExitStack):
    """Starts hosts and web workers in a folder, and kills them at the end."""

    def __init__(self, folder, **variables):
        super().__init__()
        self.folder = folder
        path = os.pathsep.join(map(str, [ROOT, EXAMPLES, folder]))
        self.variables = {
            "PYTHONPATH": path,
            "XDG_STATE_HOME": str(folder),
            **variables,
        }

    def start(self, *words, **options):
        process = subprocess.Popen(
            [sys.executable, "-m", *words],
            cwd=self.folder,
            env=os.environ | self.variables,
            **options,
        )
        self.enter_context(process)
        self.callback(process.kill)
        return process

    def host(self, name, store, *others, port="0"):
        """Return the process of a host, and its address."""
        words = ["run", name, "--host", "127.0.0.1", "--port", port, "--store", store]
        words += ["--entity", "hosted:Chat", *(f"--meet={at}" for at in others)]
        process = self.start("clusterkit", *words, stdout=subprocess.PIPE, text=True)
        return process, process.stdout.readline().split()[1]

    def listener(self):
        """Return a socket for a worker, and its URL."""
        listener = self.enter_context(socket.create_server(("127.0.0.1", 0)))
        return listener, f"http://127.0.0.1:{listener.getsockname()[1]}/"

    def worker(self, listener, example="chat"):
        number = listener.fileno()
        words = f"uvicorn {example}:app --no-access-log --fd {number}".split()
        return self.start(*words, pass_fds=[number])
