"""A durable entity with a log that is read from outside."""

from dataclasses import dataclass

import trio

from clusterkit import DurableEntity, Log, Rejected, call


@dataclass
class Line:  # not registered
    text: str


class Chat(DurableEntity[int], kind="chat"):
    history = Log(Line)

    @call
    def say(self, *texts):
        for text in texts:
            self.history.append(Line(text))

    @call
    async def hesitate(self):
        self.history.append(Line("never"))
        await trio.sleep(2)
        raise Rejected("no")

    @call
    def forget(self, before):
        self.history.trim(before=before)

    @call
    def remove(self):
        self.delete()


async def texts(ref, **page):
    return "".join(entry.value.text for entry in await ref.read(Chat.history, **page))
