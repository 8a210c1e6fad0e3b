"""The error for a usual mistake with a public saga names the right way."""

import pytest

from clusterkit import DurableEntity, Rejected, call, saga
from clusterkit.errors import ClusterError, NoSuchHandler, TaskRunning
from tests.durable.inspection.listing import start, typed
from tests.durable.tasks.sagas import once


class Mail(DurableEntity[None], kind="mail"):
    @saga(public=True)
    async def send(self, run, to: str) -> str:
        await run.sleep("deliver", 1)
        if not to:
            raise Rejected("no address")
        return to

    @call
    async def begin(self) -> None:
        await self.send.start("ann")


@once
async def test_a_call_is_told_to_post(sim):
    node = await start(sim, "a", entities=[Mail])
    mail, text = node.entity(Mail, "k"), r"is a task.* ref\.post\(.* ref\.result\("
    for ref in mail, mail.idempotent("once"):
        with pytest.raises(TypeError, match=text):
            await ref.call(Mail.send, "ann")
    with pytest.raises(NoSuchHandler, match=text):
        await node.call("mail/k", "send", "ann")
    with pytest.raises(ClusterError, match=f"{text}.* `cast` sends that post"):
        await typed(sim, "call mail/k send ann")


@once
async def test_a_second_start_is_told_of_the_queue(sim):
    mail = (await start(sim, "a", entities=[Mail])).entity(Mail, "k")
    await mail.call(Mail.begin)
    with pytest.raises(TaskRunning, match=r"is running already.* @saga\(queue=True\)"):
        await mail.call(Mail.begin)


@once
async def test_a_retry_of_a_failed_task_is_told_how_to_start_it_again(sim):
    mail = (await start(sim, "a", entities=[Mail])).entity(Mail, "k 1")
    await mail.post(Mail.send, "")
    with pytest.raises(Rejected):
        await mail.result(Mail.send)
    [failed] = (await typed(sim, "tasks --failed"))["outcomes"]
    for option in "", f"--id {failed['id']}":
        with pytest.raises(ClusterError, match="has ended as failed") as caught:
            await typed(sim, f"tasks retry --of 'mail/k 1' {option}")
    with pytest.raises(ClusterError, match="has no task 7"):
        await typed(sim, "tasks retry --of 'mail/k 1' --id 7")
    with pytest.raises(ClusterError, match="no step of mail/j is failing"):
        await typed(sim, "tasks retry --of mail/j")
    await typed(sim, caught.value.args[0].split("`")[1].replace("ARGUMENTS", "ann"))
    assert await mail.result(Mail.send, latest=True) == "ann"
