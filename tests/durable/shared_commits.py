"""Lets several handlers share one commit on a real store, however fast that is."""

import pytest
import trio

from clusterkit.durable.output_gate import CommitGroup
from clusterkit.durable.tables import Tables
from tests.waiting import TIMEOUT


async def in_one_commit(*calls, behind):
    """Run the calls in order, while the commit of the call `behind` is held back.

    Each call is an async function without arguments. All go to the same entity.
    """
    commit, add = Tables.commit, CommitGroup.add
    is_held, may_commit = trio.Event(), trio.Event()
    ended, batches = trio.Semaphore(0), set()

    async def held_commit(self, commits):
        is_held.set()
        await may_commit.wait()
        return await commit(self, commits)

    def noted_add(self, turn):
        add(self, turn)
        batches.add(self)
        ended.release()

    with pytest.MonkeyPatch.context() as patch, trio.fail_after(TIMEOUT):
        patch.setattr(Tables, "commit", held_commit)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(behind)
            await is_held.wait()
            patch.setattr(CommitGroup, "add", noted_add)
            for call in calls:
                nursery.start_soon(call)
                await ended.acquire()
            may_commit.set()
            assert len(batches) == 1
