"""The progress of an action on all keys of a kind, and the keys at which it has failed."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final, Self

from clusterkit.cli.errors import Incomplete
from clusterkit.cli.output.progress_line import ProgressLine
from clusterkit.errors import ClusterError
from clusterkit.text.passwords import without_passwords

if TYPE_CHECKING:
    from clusterkit.cli.entity.invocation import Invocation

MOST_NAMED: Final = 100
"""Failures that an action names. It counts the others."""


class Progress(ProgressLine):
    """Counts outcomes by name, and shows them in one line if stderr is a terminal.

    If its block ends by an error or Ctrl-C, it notes how far the action has come.

    Args:
        outcomes: The names of the counts, beside `failed`.
        if_stopped: What a user has to know after an early end.

    Attributes:
        invocation: The command whose outcomes it counts.
        counts: How many there are of each outcome.
        total: What their sum will be; 0 if that is unknown.
    """

    def __init__(
        self, invocation: Invocation, outcomes: tuple[str, ...], if_stopped: str
    ) -> None:
        super().__init__()
        self.counts = Counter(dict.fromkeys((*outcomes, "failed"), 0))
        self.total = 0
        self.invocation = invocation
        self._if_stopped = if_stopped
        self._failures: list[dict[str, Any]] = []
        self._warnings: dict[str, int] = {}  # how often each has been repeated

    def __str__(self) -> str:
        counts = [counted(n, name) for name, n in self.counts.items() if n]
        return f"{self.invocation.name}: {', '.join(counts) or 'no keys'}"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        self.close()
        for text, count in self._warnings.items():
            if count:
                self.invocation.output.note(f"and {count:,} more like this: {text}")
        is_expected = isinstance(error, ClusterError) or not isinstance(
            error, Exception
        )
        if error is not None and is_expected and self.counts.total():
            self.invocation.output.note(f"stopped at {self}; {self._if_stopped}")

    def add(self, outcome: str, count: int = 1) -> None:
        """Count an outcome."""
        self.counts[outcome] += count
        if self.is_shown:
            done = self.counts.total()
            self.show(f"{done * 100 // self.total}% of {self}" if self.total else self)

    def fail(self, place: str, error: str, **fields: Any) -> None:
        """Count a failure, and name it at once.

        Args:
            place: Where it is, for people.
            error: What is wrong.
            fields: The same place, for JSON.
        """
        if len(self._failures) < MOST_NAMED:
            error = without_passwords(error)
            self._failures.append({**fields, "error": error})
            self.close()
            self.invocation.output.note(f"{place}: {error}")
        self.add("failed")

    def warn(self, place: str, text: str) -> None:
        """Print a warning with the first place that it applies to, and count the others."""
        if text not in self._warnings and len(self._warnings) >= MOST_NAMED:
            text = "there is a warning beyond those that are shown"
        if text not in self._warnings:
            self.close()
            self.invocation.output.note(f"{place}: {text}")
        self._warnings[text] = self._warnings.get(text, -1) + 1

    def fail_key(self, key: str, error: str) -> None:
        """Count and name the failure of a key."""
        self.fail(f"{self.invocation.name}/{key}", error, key=key)

    def skip_key(self, key: str, what: str, reason: str) -> None:
        """Count something of a key that cannot be checked, and name each reason once."""
        self.warn(f"{self.invocation.name}/{key}", f"did not check {what}: {reason}")
        self.add("unchecked")

    def report(
        self,
        remark: str = "",
        more: dict[str, Any] | None = None,
        *,
        on_stdout: bool = True,
        fails: bool = False,
    ) -> None:
        """Print the result, after the block.

        Args:
            remark: Follows the counts.
            more: Further members of the JSON.
            on_stdout: Whether it prints anything after a success.
            fails: Whether it fails although no key has.

        Raises:
            Incomplete: There were failures.
        """
        invocation, failed = self.invocation, self.counts["failed"]
        if failed > MOST_NAMED:
            invocation.output.note(f"and {failed - MOST_NAMED:,} more")
        text = f"{self}; {remark}" if remark else str(self)
        data = {"kind": invocation.name, **self.counts, "failures": self._failures}
        data |= more or {}
        if failed or fails:
            raise Incomplete(text, data)
        if on_stdout:
            invocation.report(data, text)


def counted(count: int, name: str) -> str:
    """Return a number with a plural noun, or with its singular for 1."""
    singular = "entry" if name == "entries" else name.removesuffix("s")
    return f"{count:,} {singular if count == 1 else name}"
