"""Runs a function of the tests in a process that has another release of clusterkit."""

import subprocess
import sys
from pathlib import Path

import trio


async def run_in(release, function, *args):
    paths = [str(release), str(Path(__file__).parents[2])]
    code = f"import sys, trio; sys.path[:0] = {paths}; import {function.__module__} as test"
    code += f"; trio.run(test.{function.__name__}, *{args!r})"
    await trio.run_process([sys.executable, "-c", code], stdin=subprocess.DEVNULL)
