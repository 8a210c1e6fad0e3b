"""`ResultCodec` writes and reads the result of a step, by its function's return annotation."""

from __future__ import annotations

from collections import abc
from contextlib import suppress
from functools import lru_cache, partial
from inspect import Signature, isroutine, unwrap
from types import FunctionType, MethodType
from typing import TYPE_CHECKING, Any, Final, get_args, get_origin
from weakref import WeakKeyDictionary

from clusterkit.annotations.evaluation import evaluated
from clusterkit.errors import DecodeError, EncodeError
from clusterkit.introspection import signature_of
from clusterkit.values.rows.entry import error_text
from clusterkit.values.rows.flags import has_flags
from clusterkit.values.rows.row import MAX_ROW, StateCodec, parse_json_row
from clusterkit.values.rows.schema import errors_without_values, redacted

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_RESULT: Final = MAX_ROW
"""The most bytes of a result."""

SEPARATOR: Final = b"\x1e"
"""Ends the JSON of a result, if its type follows; see `ConditionCodec`. JSON has no such byte."""

_AWAITABLES: Final = {"Awaitable": abc.Awaitable, "Coroutine": abc.Coroutine}
_CODECS: Final[WeakKeyDictionary[FunctionType, dict[bool, ResultCodec]]] = (
    WeakKeyDictionary()
)
"""The results of `result_codec`, since a signature is slow."""


class ResultCodec(StateCodec):
    """Converts the results of functions with one annotation. A result has no version.

    Attributes:
        is_annotated: Whether the functions have a return annotation at all, if only `Any`.
    """

    is_annotated = True

    @property
    def _subject(self) -> str:
        return f"the result of {self._owner.__name__}"

    @property
    def is_plain(self) -> bool:
        """Whether no annotation names a type, so that it takes only plain JSON."""
        return self._annotation is Any

    def encode(self, value: Any) -> bytes:
        """Return a result as JSON.

        Raises:
            EncodeError: It does not fit the annotation, or is too large.
        """
        try:
            if self.has_secrets:
                with errors_without_values():
                    row = self.write(value, {})
            else:  # a `nullcontext` would cost more than a small result
                row = self.write(value, {})
        except EncodeError as error:
            remedy = "correct the function's return annotation"
            if self.is_plain:
                remedy = "use a def with a return annotation that names its type"
            raise EncodeError(
                f"{self._subject} cannot be stored: {error_text('result', error)}; {remedy}"
            ) from error.__cause__
        if len(data := row[len(self._prefix) : -1]) > MAX_RESULT:
            raise EncodeError(
                f"{self._subject} has {len(data):,} bytes, and the limit is "
                f"{MAX_RESULT:,}; keep its content elsewhere, and return a reference"
            )
        return data

    def decode(self, data: bytes) -> Any:
        """Return the value of a stored result.

        Raises:
            DecodeError: It does not fit the annotation.
        """
        row = b"%s%s}" % (self._prefix.encode(), data.partition(SEPARATOR)[0])
        _, plain = parse_json_row(row, "the stored result")
        if self.has_secrets:
            with errors_without_values():
                return self._result_of(plain, row)
        return self._result_of(plain, row)

    def _result_of(self, plain: Any, row: bytes) -> Any:
        try:
            return self.read(plain, has_flags=has_flags(row))[0]
        except Exception as error:  # noqa: BLE001 - also that of a default's factory
            cause = redacted(error)
            raise DecodeError(
                f"the stored result does not fit {self._owner.__name__}: "
                f"{error_text('result', cause)}"
            ) from cause


def result_codec(function: Callable[..., object], *, is_secret: bool) -> ResultCodec:
    """Return the codec for a function's results; without an annotation, for plain JSON.

    Raises:
        ConfigError: The annotation cannot be stored.
    """
    while isinstance(function, partial):
        function = function.func
    if isinstance(function, MethodType) and type(function.__func__) is FunctionType:
        function = function.__func__
    if not (isinstance(function, (FunctionType, type)) or isroutine(function)):
        function = type(function).__call__
    known = _CODECS.setdefault(function, {}) if type(function) is FunctionType else {}
    if is_secret not in known:
        annotation = _annotation_of(function)
        known[is_secret] = codec_of_type(annotation, function, is_secret=is_secret)
    return known[is_secret]


def codec_of_type(annotation: Any, function: object, *, is_secret: bool) -> ResultCodec:
    """Return the codec for an annotation of a function, or raise `ConfigError`."""
    name = getattr(function, "__qualname__", "the function")
    make = _codec if _is_hashable(annotation) else _codec.__wrapped__
    return make(annotation, name, getattr(function, "__module__", None), is_secret)


def _annotation_of(function: Callable[..., object]) -> Any:
    """Return the annotation of what a function returns, after that is awaited."""
    if isinstance(function, type):
        return function
    try:
        annotation = signature_of(function).return_annotation
    except ValueError:  # it is built in
        return Signature.empty
    if isinstance(annotation, str) and any(name in annotation for name in _AWAITABLES):
        with suppress(Exception):  # the codec reports what it cannot evaluate
            # Modules often import these two only for type checkers.
            names = _AWAITABLES | unwrap(function).__globals__
            annotation = evaluated(annotation, names)
    is_awaitable = get_origin(annotation) in _AWAITABLES.values()
    return (
        get_args(annotation)[-1]
        if is_awaitable and get_args(annotation)
        else annotation
    )


def _is_hashable(annotation: object) -> bool:
    try:
        hash(annotation)
    except TypeError:
        return False
    return True


@lru_cache(maxsize=1024)
def _codec(annotation: Any, name: str, module: str | None, hides: bool) -> ResultCodec:  # noqa: FBT001
    # The owner stands for the function. The cache must not hold a closure or an entity.
    owner = type(name, (), {"__module__": module})
    is_annotated = annotation is not Signature.empty
    codec = ResultCodec(annotation if is_annotated else Any, owner, is_secret=hides)
    codec.is_annotated = is_annotated
    codec.check()
    return codec
