"""What the real `Platform` knows about the other processes of its machine."""

import os
import subprocess
import sys

import pytest

from clusterkit.cluster.platform import Platform


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows a zombie")
def test_a_killed_process_has_ended_before_its_parent_reaps_it():
    platform = Platform()
    with subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE) as child:
        process = f"{platform.process().rpartition('/')[0]}/{child.pid}"
        assert not platform.has_ended(process)
        child.kill()
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert platform.has_ended(process)
        assert not platform.has_ended(f"elsewhere/{child.pid}")
    assert platform.has_ended(process)
