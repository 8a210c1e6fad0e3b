"""A durable entity with two logs, one of which has a second version."""

from dataclasses import dataclass, field

from clusterkit import DurableEntity, Log, call


@dataclass
class Line:
    text: str
    token: str = field(default="", repr=False)


def from_text(old, version):
    return {"text": old}


class Chat(DurableEntity[int], kind="chat"):
    history = Log(Line, version=2, migrate=from_text)
    visits = Log(int)

    @call
    def say(self, *texts: str):
        return [self.history.append(Line(text, "sesame")) for text in texts][-1]

    @call
    def visit(self):
        return self.visits.append(7)

    @call
    def forget(self, log: str, before: int):
        getattr(self, log).trim(before=before)

    @call
    async def lines(self):
        entries = await self.history.read(limit=1000)
        return [[entry.number, entry.at, entry.value.text] for entry in entries]


async def texts(ref):
    return [text for *_, text in await ref.call(Chat.lines)]
