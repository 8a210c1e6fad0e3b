"""Generates a faster `write` and `read` for the objects that have exactly the declared fields.

Every turn encodes the whole state, and every load reads it. Without a loop over the fields, and
without a call for each text and number, that takes less than half the time. Any other value goes
to the general method. The generated source contains no name from the application.
"""

from __future__ import annotations

from json.encoder import encode_basestring as quoted
from typing import TYPE_CHECKING, Any, Final

from clusterkit.annotations.fields import is_model
from clusterkit.values.mutable import is_mutable
from clusterkit.values.rows.flags import UNSET
from clusterkit.values.rows.leaves import BOOL, FLOAT, INT, NONE, STR
from clusterkit.values.rows.schema import Mismatch, WithParts, types_read_as_is

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.values.rows.schema import Schema

_INLINE: Final = {
    STR: "quoted(item#) if type(item#) is str else ",
    INT: f"item# if type(item#) is int and {-(2**63)} < item# < {2**63} else ",
    FLOAT: "repr(item#) if type(item#) is float and item# - item# == 0.0 else ",
    BOOL: "'true' if item# is True else 'false' if item# is False else ",
    NONE: "'null' if item# is None else ",
}

_FIELD: Final = """
    try:
        {statement}
    except Mismatch as mismatch:
        mismatch.inside("." + name#)
        raise
"""

_LISTING: Final = "if type(unknown) is WithParts: unknown.parts.append(value)"

# A frozen instance is listed only if it holds mutable data.
_COUNTING: Final = "listed = len(unknown.parts) if type(unknown) is WithParts else -1"
_HOLDER: Final = (
    "if listed >= 0 and len(unknown.parts) > listed: unknown.parts.append(value)"
)

_FUNCTIONS: Final = """
def write(value, levels, unknown):
    values = {attributes}values_of(value)
    {listing}
    try:
        {fetch}
        is_usual = len(values) == {count} and levels > 0
    except KeyError:
        is_usual = False
    if not is_usual or (unknown and id(value) in unknown):
        text = write_any(value, levels, unknown)
        {holder}
        return text
    {given}{writes}
    {holder}
    return f"{{{{{members}}}}}"

def read(values, context):
    try:
        is_usual = type(values) is dict and len(values) == {count}
        if is_usual: {fetch}
    except KeyError:
        is_usual = False
    if not is_usual:
        return read_any(values, context)
    {reads}
    {make}
    {unset}
    return value
"""


def unrolled(
    cls: Any,
    schemas: dict[str, Schema],
    *,
    is_in_dict: bool,
    **methods: Callable[..., Any],
) -> tuple[Any, Any]:
    """Return `write` and `read` for a class with these fields.

    Args:
        cls: The class.
        schemas: The schemas of the fields.
        is_in_dict: Whether the `__dict__` of an instance has its fields, and nothing else has any.
        methods: Those of the class's `Object`, by their names in `_FUNCTIONS`.
    """
    names: dict[str, Any] = {"Mismatch": Mismatch, "WithParts": WithParts, **methods}
    names |= {"cls": cls, "new": object.__new__, "quoted": quoted}
    writes = reads = members = ""
    for n, (name, each) in enumerate(schemas.items()):
        schema, label = each.resolved(), f"{',' if n else ''}{quoted(name)}"
        names |= {f"name{n}": name, f"schema{n}": schema}
        names |= {f"label{n}": f"{label}:", f"unset{n}": f"{label}{UNSET}:"}
        names[f"as_is{n}"] = types_read_as_is(schema)
        inline = "".join(_INLINE.get(choice, "") for choice in schema.choices())
        write = f"text# = {inline}schema#.write(item#, levels - 1, unknown)"
        read = "if type(item#) not in as_is#: item# = schema#.read(item#, context)"
        writes += _FIELD.format(statement=write).replace("#", str(n))
        reads += _FIELD.format(statement=read).replace("#", str(n))
        choice = f" if name{n} in given else unset{n}" if is_model(cls) else ""
        members += f"{{label{n}{choice}}}{{text{n}}}"

    def for_each(text: str) -> str:
        return "".join(text.replace("#", str(n)) for n in range(len(schemas)))

    make = f"value = instance_of({{{for_each('name#: item#, ')}}})"
    if is_in_dict and not is_model(cls):
        make = f"own = (value := new(cls)).__dict__{for_each('; own[name#] = item#')}"
    source = _FUNCTIONS.format(
        attributes="value.__dict__ if type(value) is cls else " * is_in_dict,
        listing=_LISTING if is_mutable(cls) else _COUNTING,
        holder=_HOLDER * (not is_mutable(cls)),
        given="given = value.__pydantic_fields_set__" * is_model(cls),
        unset="if context.has_flags: mark_unset(value, values)" * is_model(cls),
        fetch=for_each("item# = values[name#]; ") or "pass",
        count=len(schemas),
        writes=writes,
        members=members,
        reads=reads,
        make=make,
    )
    exec(source, names)  # noqa: S102 - as dataclasses do
    return names["write"], names["read"]
