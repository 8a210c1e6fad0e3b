"""The program of a node in `cluster-cli demo`: `cluster-cli run`, tied to the demo.

Standard input is a pipe from the demo. It ends when the demo does, even if the demo was
killed and could not stop its nodes.
"""

from __future__ import annotations

import os
import shutil
import signal
import sys
from threading import Thread

from clusterkit.cli.descriptors import STDIN
from clusterkit.cli.main import main


def _end_with_demo(folder: str) -> None:
    """Wait for the end of the demo; then delete its files and end this process."""
    while os.read(STDIN, 1):
        pass
    shutil.rmtree(folder, ignore_errors=True)
    os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    demo_folder, *words = sys.argv[1:]
    Thread(target=_end_with_demo, args=(demo_folder,), daemon=True).start()
    sys.exit(main(words))
