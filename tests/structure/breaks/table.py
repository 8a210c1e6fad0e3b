"""The breaks: small changes of the package, each of which breaks one promise.

Each file `*.toml` here has the breaks for some headings of `docs/promises.md`:

    [[break]]
    name = "a key lasts one hour"
    promise = "idempotency-key-once"  # its id on that page
    file = "durable/answers/pruning.py"
    old = "KEEP = 24 * HOUR"  # stands once in that file
    new = "KEEP = HOUR"
"""

import tomllib
from pathlib import Path
from typing import NamedTuple

from tests.structure.quotations import TOP


class Break(NamedTuple):
    name: str
    promise: str
    file: str
    old: str
    new: str

    def source(self, top=TOP):
        """Return the text of the file with this break."""
        text = (top / "clusterkit" / self.file).read_text("utf-8")
        if (count := text.count(self.old)) != 1:
            raise LookupError(f"{self.name}: {self.file} has `old` {count} times")
        text = text.replace(self.old, self.new)
        compile(text, self.file, "exec", dont_inherit=True)
        return text


def breaks_in(path):
    return [Break(**row) for row in tomllib.loads(path.read_text("utf-8"))["break"]]


FILES = sorted(Path(__file__).parent.glob("*.toml"))
