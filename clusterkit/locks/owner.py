"""`Owner`: the text in the column `owner` of a claim.

It is a random id, a space, and the node's name. Suffixes of the id hold the facts that
the table has no column for. Nodes that do not know the suffixes only compare the text.
"""

from __future__ import annotations

from typing import NamedTuple


class Owner(NamedTuple):
    """The parts of a claim's owner.

    Attributes:
        claim_id: The random id of the claim.
        node: The name of its node.
        size: The claim's own size while a semaphore changes its size; otherwise 0.
        is_waiting: Whether its node has yet to take the grant.
    """

    claim_id: str
    node: str
    size: int = 0
    is_waiting: bool = False

    def text(self, *, is_waiting: bool) -> str:
        """Return the column's value for a waiter or a holder."""
        size = f"/{self.size}" if self.size else ""
        return f"{self.claim_id}{size}{'?' if is_waiting else ''} {self.node}"


def parse_owner(text: str) -> Owner:
    """Return the parts of a column's value."""
    with_suffixes, _, node = text.partition(" ")
    claim_id, _, size = with_suffixes.removesuffix("?").partition("/")
    return Owner(claim_id, node, int(size or 0), with_suffixes.endswith("?"))
