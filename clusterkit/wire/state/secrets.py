"""Finds the secrets in the plain data of a state. Only its annotations tell them apart."""

from __future__ import annotations

from contextlib import suppress
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any

from clusterkit.wire.class_fields import is_secret_type, unshown_fields
from clusterkit.wire.registration import registered_class
from clusterkit.wire.state.containers import ANY, Deque, FixedTuple, Items, Map
from clusterkit.wire.state.converted import Content, Converted
from clusterkit.wire.state.form import Misfit, Unsupported
from clusterkit.wire.state.leaves import INT
from clusterkit.wire.state.objects import Object, RootModel
from clusterkit.wire.state.unions import CLASS, Union, _Tagged, has_tag

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.wire.state.form import Form

Path = tuple[str | int, ...]
"""The keys and indexes that lead from a state to one of its values."""

# ruff: noqa: SLF001 - the forms are of this package


def secret_paths(form: Form | None, plain: Any) -> Iterator[Path]:
    """Yield the path of each secret in plain data, which need not fit its form.

    If the form has a secret anywhere, each value that it does not declare counts as one:
    its field may have been renamed. Without a form that holds for all values.
    """
    doubts = form is None or has_secrets(form)
    if form is None or doubts or any(map(_is_open, forms_in(form))):
        yield from _search(form, plain, doubts=doubts)


def _is_open(form: Form) -> bool:
    """Return whether its values may be of classes that no annotation names."""
    return isinstance(form, Converted) or has_tag(form)


def _search(form: Form | None, plain: Any, *, doubts: bool) -> Iterator[Path]:
    unshown = cache(unshown_fields)
    waiting: list[tuple[Form | None, Any, Path]] = [(form, plain, ())]
    while waiting:
        form, plain, path = waiting.pop()
        if plain is None:
            continue
        form = form and _fitting(form, plain)
        if form is not None and _is_secret(form):
            yield path
        elif type(plain) not in (dict, list):
            if form is None and doubts:
                yield path
        elif form is not ANY:
            hidden = unshown(form._cls) if isinstance(form, Object) else ()
            for key in plain if type(plain) is dict else range(len(plain)):
                if key not in hidden:
                    inner = form and _part(form, plain, key)
                    waiting.append((inner, plain[key], (*path, key)))
                elif plain[key] is not None:
                    yield (*path, key)


@lru_cache(maxsize=1024)
def _is_secret(form: Form) -> bool:
    if isinstance(form, Map):  # the keys of a JSON object cannot be masked one by one
        return not form._has_pairs and has_secrets(form._key)
    if isinstance(form, RootModel) and unshown_fields(form._cls):
        return True
    return any(map(is_secret_type, form.types)) and not isinstance(form, Union)


def has_secrets(form: Form) -> bool:
    """Return whether a form declares a secret anywhere."""
    return any(
        any(map(is_secret_type, each.types))
        or (isinstance(each, Object) and unshown_fields(each._cls))
        for each in forms_in(form)
    )


def forms_in(form: Form) -> list[Form]:
    """Return a form and all forms in it, except in what other code converts."""
    forms = [form.resolved()]
    for each in forms:  # the list grows meanwhile
        forms += {inner.resolved() for inner in _inner(each)}.difference(forms)
    return forms


def _inner(form: Form) -> list[Form]:
    match form:
        case Object():
            return [*form.forms.values(), form.extra or ANY]
        case Items():
            return [form._item]
        case FixedTuple():
            return list(form._items)
        case Map():
            return [form._key, form._item]
        case Union():
            return form.choices()
    return []


def _fitting(form: Form, plain: Any) -> Form | None:
    """Return the form that would read plain data, without wrappers; None if none does."""
    form = form.resolved()
    inner: Form | None = None
    if isinstance(form, Union):
        if form._constants.has(plain):
            return ANY
        inner = form._member(plain)
    elif isinstance(form, _Tagged):
        with suppress(Misfit, Unsupported):
            inner = form._member(plain)
    elif _is_secret(form):
        return form
    elif isinstance(form, RootModel):
        inner = form.forms["root"]
    elif isinstance(form, Converted):
        inner = form._content
    elif type(plain) in form.kinds:
        return form
    return inner and _fitting(inner, plain)


def _part(form: Form, plain: Any, key: Any) -> Form | None:  # noqa: PLR0911 - a table
    """Return the form of `plain[key]`; None if nothing declares it."""
    match form:
        case Object():
            return ANY if key == CLASS else form.forms.get(key, form.extra)
        case Deque() if type(plain) is dict:
            return {"items": form, "maxlen": INT}.get(key)
        case Items():
            return form._item
        case FixedTuple() if len(plain) == len(form._items):
            return form._items[int(key)]
        case Map():
            return FixedTuple(form._key, form._item) if form._has_pairs else form._item
        case Content():
            is_marked = type(key) is str and key.startswith("$$")
            if is_marked and (cls := registered_class(key[2:])) is not None:
                with suppress(Unsupported):
                    return form._form_of(cls)
            return None if is_marked else form
    return None
