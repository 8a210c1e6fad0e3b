"""Lists the parameters of a handler as a type checker reads them."""

from __future__ import annotations

from inspect import Parameter
from keyword import iskeyword
from typing import TYPE_CHECKING, Any, get_args, get_origin

from clusterkit.annotations.evaluation import annotation_of
from clusterkit.annotations.fields import keys_of
from clusterkit.annotations.forms import (
    inherited,
    items_of,
    meant_type,
    unpacked,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.actors.handlers import Handler


def typed_parameters(handler: Handler) -> list[Parameter]:
    """Return the parameters, with the type arguments of a generic actor.

    Each key of `**options: Unpack[Options]` becomes a parameter, and so does each fixed item of
    `*args: *tuple[int, str]`. Any other annotation keeps its text, which errors quote.
    """
    found: list[Parameter] = []
    for each in handler.parameters:
        written = annotation_of(handler.function, each.name)
        hint = inherited(written, handler.event, handler.heir)
        if (inner := unpacked(meant_type(hint))) is not None:
            spread = _keys if each.kind is each.VAR_KEYWORD else _items
            found += spread(each, inner)
        else:
            found.append(each if hint == written else each.replace(annotation=hint))
    return found


def _keys(options: Parameter, inner: Any) -> Iterator[Parameter]:
    for key, hint in keys_of(inner).items():
        if key.isidentifier() and not iskeyword(key):
            yield Parameter(key, Parameter.KEYWORD_ONLY, annotation=hint)
    yield options.replace(annotation=Parameter.empty)


def _items(args: Parameter, inner: Any) -> Iterator[Parameter]:
    first, many, last = items_of(get_args(inner) if get_origin(inner) is tuple else ())
    for place, hint in enumerate(first):
        name = f"{args.name}_{place}"
        yield Parameter(name, Parameter.POSITIONAL_ONLY, annotation=hint)
    yield args.replace(annotation=many[0] if many and not last else Parameter.empty)
