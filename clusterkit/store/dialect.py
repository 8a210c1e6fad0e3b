"""`Dialect`: turns one SQL template into the text for SQLite or PostgreSQL.

A template names its parameters as `:name` and its tables as `ck_state`; the store's
prefix and schema replace `ck_`. All times are microseconds. These words are replaced:

    {wall}        the engine's time since 1970
    {now}         the engine's clock for leases; it may start anew when a machine boots
    {offset}      on SQLite, how far {now} is ahead of the machine; see `lease_clock`
    {dead}        whether the row of `ck_claim` has expired
    {most}        the function for the greatest of its arguments; {least} likewise
    {for_update}  locks selected rows; nothing on SQLite, which has one writer at a time
    {i} {b} {t}   the types for 64-bit integers, bytes, and text in the order of its bytes
    {strict}      the options of a table
    {large}       those of a table whose rows can be large
    {schema}      the name of the schema

A parameter that is cast to an array is sent in binary, which is much faster. It needs at
least one item that is not None.
"""

from __future__ import annotations

import re
from typing import Final

# Not now(), which is when the transaction began: it may have waited for long since.
_CLOCK: Final = "(extract(epoch from clock_timestamp()) * 1000000)::bigint"
_OFFSET: Final = (
    "coalesce((select stamp from ck_state where kind = '_clock' and key = ''), 0)"
)
_LEASE_CLOCK: Final = f"(lease_clock() + {_OFFSET})"
_WORDS: Final = {
    "postgresql": {
        "wall": _CLOCK,
        "now": _CLOCK,
        "dead": f"(expires <= {_CLOCK})",
        "most": "greatest",
        "least": "least",
        "for_update": "for update",
        "i": "bigint",
        "b": "bytea",
        "t": 'text collate "C"',
        "strict": "",
        "large": "",
    },
    "sqlite": {
        "wall": "wall_clock()",
        "now": _LEASE_CLOCK,
        "offset": _OFFSET,
        # The upper bound finds claims from before a reboot.
        "dead": f"(expires - {_LEASE_CLOCK} not between 1 and ttl)",
        "most": "max",
        "least": "min",
        "for_update": "",
        "i": "integer",
        "b": "blob",
        "t": "text",
        "strict": " strict, without rowid",
        # Without rowid, a search reads all of each row that it compares its key with.
        "large": " strict",
    },
}
_NAME: Final = re.compile(r"\bck_(\w+)")
_PARAMETER: Final = re.compile(r"(?<![:\w]):([a-z_]\w*)")
_ARRAY: Final = re.compile(r"\)s(?=::\w+\[\])")
_MAX_CACHED: Final = 256

TABLES: Final = ("format", "state", "lock", "claim", "reminder")
"""The names of the tables, without their prefix."""


class Dialect:
    """The SQL of one store.

    Attributes:
        engine: "sqlite" or "postgresql".
        prefix: The beginning of the names of all tables.
        schema: The schema of the tables; "" for none.
    """

    def __init__(self, engine: str, prefix: str, schema: str = "") -> None:
        self.engine = engine
        self.prefix = prefix
        self.schema = schema
        self._rendered: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"<Dialect {self.engine} {self.qualified('state')}>"

    def qualified(self, name: str) -> str:
        """Return a name with the prefix, and that of a table also with the schema."""
        schema = f'"{self.schema}".' if self.schema and name in TABLES else ""
        return f"{schema}{self.prefix}{name}"

    def render(self, template: str) -> str:
        """Return the text of a template for the engine's driver."""
        text = self._rendered.get(template)
        if text is None:
            # The schema comes last, because its name may begin with ck_, too.
            text = template.format(schema="{schema}", **_WORDS[self.engine])
            text = _NAME.sub(lambda found: self.qualified(found[1]), text)
            text = text.replace("{schema}", self.schema)
            if self.engine == "postgresql":
                text = _PARAMETER.sub(r"%(\1)s", text.replace("%", "%%"))
                text = _ARRAY.sub(")b", text)
            if len(self._rendered) < _MAX_CACHED:
                self._rendered[template] = text
        return text
