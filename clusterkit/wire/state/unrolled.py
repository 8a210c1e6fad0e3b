"""Writes a usual instance of a class with a function made for that class.

Every turn encodes the whole state. Without a loop over the fields, and without a call for
each text and number, that takes half the time. The source has no name of the application.
"""

from __future__ import annotations

from json.encoder import encode_basestring as quoted
from typing import TYPE_CHECKING, Any, Final

from clusterkit.wire.state.flags import UNSET
from clusterkit.wire.state.form import Misfit
from clusterkit.wire.state.leaves import INT, NONE, STR

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.wire.state.form import Form, Unknown

    Write = Callable[[Any, int, Unknown], str]

_INLINE: Final = {
    STR: "quoted(item) if type(item) is str else ",
    INT: f"item if type(item) is int and {-(2**63)} < item < {2**63} else ",
    NONE: "'null' if item is None else ",
}

_FIELD: Final = """
    item = values[name{n}]
    try:
        text{n} = {inline}form{n}.write(item, room - 1, unknown)
    except Misfit as misfit:
        misfit.inside("." + name{n})
        raise
"""

_FUNCTION: Final = """
def write(value, room, unknown):
    values = values_of(value)
    if room < 1 or id(value) in unknown or values.keys() != names:
        return general(value, room, unknown)
    {given}{fields}
    return f"{{{{{members}}}}}"
"""


def unrolled(
    forms: dict[str, Form],
    values_of: Callable[[Any], dict[str, Any]],
    general: Write,
    *,
    is_model: bool,
) -> Write:
    """Return a function that does what `general` does.

    Args:
        forms: The forms of the fields.
        values_of: Returns the attributes of an instance.
        general: Writes any instance. It gets those with missing or further fields.
        is_model: Whether an instance knows which of its fields are set.
    """
    names: dict[str, Any] = {
        "Misfit": Misfit,
        "general": general,
        "names": set(forms),
        "quoted": quoted,
        "values_of": values_of,
    }
    fields = members = ""
    for n, (name, form) in enumerate(forms.items()):
        label = f"{',' if n else ''}{quoted(name)}"
        names |= {f"name{n}": name, f"form{n}": form.resolved()}
        names |= {f"label{n}": f"{label}:", f"unset{n}": f"{label}{UNSET}:"}
        inline = "".join(_INLINE.get(each, "") for each in form.resolved().choices())
        fields += _FIELD.format(n=n, inline=inline)
        choice = f" if name{n} in given else unset{n}" if is_model else ""
        members += f"{{label{n}{choice}}}{{text{n}}}"
    given = "given = value.__pydantic_fields_set__" if is_model else ""
    source = _FUNCTION.format(given=given, fields=fields, members=members)
    exec(source, names)  # noqa: S102 - as dataclasses do
    write: Write = names["write"]
    return write
