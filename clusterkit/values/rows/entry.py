"""`EntryCodec` writes and reads the entries of one log. They are stored like states."""

from __future__ import annotations

from contextlib import nullcontext
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import DecodeError, EncodeError, NewerState
from clusterkit.errors.refused_input import SIZE, limit_of, past_limit
from clusterkit.values.rows.flags import has_flags
from clusterkit.values.rows.row import StateCodec, parse_json_row
from clusterkit.values.rows.schema import Mismatch, errors_without_values, redacted

if TYPE_CHECKING:
    from clusterkit.values.rows.schema import Unknown

MAX_ENTRY: Final = 1024 * 1024
"""The most bytes of an entry."""


class EntryCodec(StateCodec):
    """Converts the entries of one log; the arguments are those of `StateCodec`.

    Attributes:
        name: The class and the attribute of the log, for errors.
    """

    name = ""

    @property
    def _subject(self) -> str:
        return f"the entries of {self.name}"

    def encode(self, value: Any) -> bytes:
        """Return the stored form of a new entry.

        Raises:
            EncodeError: The value does not fit the log's type, or is too large.
        """
        try:
            with errors_without_values() if self.has_secrets else nullcontext():
                data = self.write(value, {})
        except EncodeError as error:
            text = f"an entry of {self.name} cannot be stored: {error_text('entry', error)}"
            raise past_limit(EncodeError(text), limit_of(error)) from error.__cause__
        if len(data) > MAX_ENTRY:
            refusal = EncodeError(
                f"an entry of {self.name} would have {len(data):,} bytes, and the limit is "
                f"{MAX_ENTRY:,}; split it, or keep its content elsewhere"
            )
            raise past_limit(refusal, SIZE)
        return data

    def decode(self, data: bytes) -> Any:
        """Return the value of a stored entry, migrated to this version.

        Raises:
            NewerState: The entry has a higher version.
            DecodeError: The entry does not fit the log's type, or `migrate` has failed.
        """
        return self._decode(data)[0]

    def rewrite(self, data: bytes) -> bytes:
        """Return a stored entry in this version, with its unknown fields; see `decode`."""
        return self.write(*self._decode(data))

    def _decode(self, data: bytes) -> tuple[Any, Unknown]:
        version, plain = parse_json_row(data, f"an entry of {self.name}")
        if version > self.version:
            raise NewerState(
                f"an entry of {self.name} has version {version}, and the log here has "
                f"version {self.version}; deploy the newer release"
            )
        is_flagged = has_flags(data)
        with errors_without_values() if self.has_secrets else nullcontext():
            plain = self._migrated(plain, version, has_flags=is_flagged)
            try:
                value, context = self.read(plain, has_flags=is_flagged)
            except Exception as error:  # noqa: BLE001 - also that of a default's factory
                cause = redacted(error)
                remedy = "raise the log's version=, and " * (version == self.version)
                raise DecodeError(
                    f"{self.name} cannot read an entry of version {version}: "
                    f"{error_text('entry', cause)}; {remedy}convert it in the log's migrate="
                ) from cause
        return value, context.unknown

    def _migrate_call(self, version: int) -> str:
        return f"migrate(old, {version}) of {self.name}"


def error_text(subject: str, error: Exception) -> str:
    """Return the text of a codec's error, with `subject` in place of "state"."""
    if isinstance(error, Mismatch | EncodeError):
        return f"{subject}{str(error).removeprefix('state')}"
    return f"{type(error).__name__}: {error}"
