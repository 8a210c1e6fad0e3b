"""`Admission`: asks the middleware of a kind about rows that a command reads from the store.

The middleware of a kind's host decides. For a kind without a host, that of the connected
node does.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from clusterkit.errors import ClusterError, Rejected
from clusterkit.inspection.sender import ask, cause_of
from clusterkit.node.multi_call import gather

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from clusterkit.inspection.requester import Requester
    from clusterkit.runtime.runtime import Runtime

HEDGE_AFTER: Final = 0.5
"""Seconds after which all hosts of a kind are asked, since the first may hang."""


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

    async def require(self, kind: str, keys: Collection[str]) -> None:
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

    async def _refusals(self, kind: str, keys: Collection[str]) -> dict[str, str]:
        """Return the keys that middleware refuses; raise if it refuses the kind."""
        answers: list[dict[str, str] | ClusterError] = []

        async def hedge(host: str) -> None:
            await trio.sleep(HEDGE_AFTER)
            with suppress(ClusterError):  # the first request reports the error
                answers.append(await self._ask(kind, keys, host))
                nursery.cancel_scope.cancel()

        hosts = self.runtime.router.placement.kinds.get(kind, ())
        async with trio.open_nursery() as nursery:
            for host in hosts if len(hosts) > 1 else ():
                nursery.start_soon(hedge, host.node.id)
            try:
                answers.append(await self._ask(kind, keys, None))
            except ClusterError as error:
                answers.append(error)
            nursery.cancel_scope.cancel()
        if isinstance(answers[0], ClusterError):
            raise answers[0]
        return answers[0]

    async def _ask(
        self, kind: str, keys: Collection[str], host: str | None
    ) -> dict[str, str]:
        subject = self.subject
        refused: dict[str, str] = await ask(
            self.runtime,
            "admit",
            f"{kind}/",
            {"keys": sorted(keys)},
            requester=self.requester,
            action=subject if self.action == "list" else f"{self.action}_{subject}",
            node=host,
            timeout=self.timeout,
        )
        return refused
