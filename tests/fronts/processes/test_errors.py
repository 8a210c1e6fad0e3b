"""An error comes out of `in_process` as the function has raised it, whatever its constructor."""

import builtins
import json
import smtplib
import subprocess
import urllib.error
from dataclasses import dataclass

import pydantic
import pytest

from clusterkit.processes.pickles import pack_call, run_call, unpack_outcome
from tests.fronts.processes import work

USUAL = {
    UnicodeDecodeError: ("utf-8", b"\xff", 0, 1, "bad"),
    UnicodeEncodeError: ("ascii", "é", 0, 1, "bad"),
    UnicodeTranslateError: ("é", 0, 1, "bad"),
    ExceptionGroup: ("two", [KeyError(1), OSError(2, "gone")]),
    SyntaxError: ("bad", ("a.csv", 7, 3, "a,,b")),
    FileNotFoundError: (2, "gone", "a.txt"),
}
BASES = {
    cls.__name__: cls
    for cls in vars(builtins).values()
    if isinstance(cls, type) and issubclass(cls, Exception)
}


def with_constructor(base):
    class Own(base):
        def __new__(cls, *, row):
            return base.__new__(cls, *USUAL.get(base, ()))

        def __init__(self, *, row):
            super().__init__(*USUAL.get(base, [f"row {row}"]))
            self.row = row

    Own.__name__ = Own.__qualname__ = f"Own{base.__name__}"
    return globals().setdefault(Own.__name__, Own)


@dataclass(frozen=True)
class FrozenError(Exception):
    row: int


@dataclass(slots=True)
class SlottedError(Exception):
    row: int


class LateFieldsError(OSError):
    def __init__(self, name):
        super().__init__()
        self.errno, self.strerror, self.filename = 2, "gone", name
        self.itself = self


class CodedGroup(ExceptionGroup):
    def __new__(cls, errors, code):
        group = super().__new__(cls, f"code {code}", errors)
        group.code = code
        return group


class OwnWayError(Exception):
    def __init__(self, handle):
        super().__init__("own")
        self._handle = handle

    def __reduce__(self):
        return OwnWayError, (None,)


def raised_by(function, *args, **kwargs):
    with pytest.raises(Exception) as caught:  # noqa: PT011
        function(*args, **kwargs)
    return caught.value


ERRORS = {name: with_constructor(base)(row=7) for name, base in BASES.items()} | {
    "frozen": FrozenError(row=7),
    "slotted": SlottedError(row=7),
    "late fields": LateFieldsError("a.txt"),
    "coded group": CodedGroup([KeyError(1)], 3),
    "own way": OwnWayError(lambda: 1),
    "json": raised_by(json.loads, "{"),
    "process": subprocess.CalledProcessError(returncode=1, cmd=["a"], output=b"b"),
    "mail": smtplib.SMTPSenderRefused(550, b"no", "a@example.com"),
    "url": urllib.error.URLError("refused"),
}
FIELDS = "args", "row", "code", "errno", "filename", "lineno", "value", "exceptions"


def seen(error):
    fields = (repr(getattr(error, name, None)) for name in FIELDS)
    return type(error), str(error), *fields


def through_pickles(function, *args):
    return unpack_outcome(run_call(pack_call(function, args, {})))


def test_an_error_keeps_its_class_text_and_fields_also_in_a_value():
    for name, error in ERRORS.items():
        raised = raised_by(through_pickles, work.fail_with, error)
        (returned,) = through_pickles(list, [error])
        assert seen(raised) == seen(returned) == seen(error), name


def test_an_error_of_an_extension_pickles_itself():
    error = raised_by(pydantic.TypeAdapter(int).validate_python, "x")
    assert raised_by(through_pickles, work.fail_with, error).errors() == error.errors()
