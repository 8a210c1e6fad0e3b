"""`Admission`: asks the middleware of a kind about rows that a command reads from the store.

The middleware of a kind's host decides. For a kind without a host, that of the connected
node does.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from clusterkit.errors import Rejected
from clusterkit.inspection.sender import EarlierRelease, ask, cause_of
from clusterkit.node.multi_call import gather

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.inspection.requester import Requester
    from clusterkit.runtime.runtime import Runtime


class Admission(NamedTuple):
    """The questions of one command to middleware.

    Attributes:
        runtime: That of the connected node.
        requester: Who asks.
        subject: What the rows are, such as `reminders`.
        action: The command's action.
        timeout: Seconds for each question.
    """

    runtime: Runtime
    requester: Requester
    subject: str
    action: str
    timeout: float

    async def require(self, kind: str, keys: Iterable[str]) -> None:
        """Raise `Rejected` if middleware refuses the kind or one of the keys."""
        for error in (await self._refusals(kind, keys)).values():
            raise Rejected(error)

    async def sift(
        self, entities: Iterable[tuple[str, str]]
    ) -> tuple[dict[str, set[str]], list[dict[str, str]]]:
        """Return the admitted keys by kind, and the `kind` and `error` of each refusal.

        A kind is missing if middleware refuses all of it, or if its host cannot be asked.
        """
        keys: dict[str, set[str]] = {}
        for kind, key in entities:
            keys.setdefault(kind, set()).add(key)
        refused = []
        for answer in await gather(list(keys), lambda k: self._refusals(k, keys[k])):
            kind = answer.node
            if answer.value is None:
                errors = [cause_of(answer.error)]
                del keys[kind]
            else:
                errors = list(dict.fromkeys(answer.value.values()))
                keys[kind].difference_update(answer.value)
            refused += [{"kind": kind, "error": error} for error in errors]
        return keys, refused

    async def _refusals(self, kind: str, keys: Iterable[str]) -> dict[str, str]:
        """Return the keys that middleware refuses; raise if it refuses the kind."""
        subject = self.subject
        try:
            refused: dict[str, str] = await ask(
                self.runtime,
                "admit",
                f"{kind}/",
                {"keys": sorted(keys)},
                requester=self.requester,
                action=subject if self.action == "list" else f"{self.action}_{subject}",
                timeout=self.timeout,
            )
        except EarlierRelease as error:
            raise EarlierRelease(
                f"the hosts of {kind} run clusterkit 0.1.0, whose "
                f"middleware cannot be asked about {subject}; upgrade one of them"
            ) from error
        return refused
