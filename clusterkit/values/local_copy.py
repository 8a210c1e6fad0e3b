"""Copies the data in a message within a node, so that its receiver may run anywhere.

A *local copy* has its own containers, and its own instances of the classes that can be sent. Unlike
the codec, it keeps all types, shared parts and cycles. It has its own numpy arrays, too, unless
they are read-only. Any other object stays the same. If that object compares by its identity, as a
lock does, so does the whole value.

A part is first copied with its old items, which are replaced later. So no depth is too great.
"""

from __future__ import annotations

import builtins
from array import array
from collections import OrderedDict, defaultdict, deque
from contextlib import suppress
from enum import Enum
from functools import partial
from operator import is_
from types import (
    BuiltinMethodType,
    GetSetDescriptorType,
    MemberDescriptorType,
    MethodType,
)
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import EncodeError
from clusterkit.values import array_copies
from clusterkit.values.classes import registration
from clusterkit.values.classes.class_codecs import Reader
from clusterkit.values.mutable import (
    CONTAINERS,
    IMMUTABLE,
    has_identity,
    instance_fields,
    is_mutable,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    Parts = dict[Any, Any]
    """The copies so far, by the `id` of their originals."""

    Work = list[Any]
    """Lists and dicts whose items are not copied yet, and functions to call after that."""

    Copy = Callable[[Any, Parts, Work], Any]

_are_immutable: Final = IMMUTABLE.issuperset

_MANY: Final = 8
"""From this many items on, one set operation on their types is faster than a loop."""

_MOST_CLASSES: Final = 1024

_NOT_INSTANTIABLE: Final = 1 << 7
"""The flag of a class such as that of `sys.version_info`."""

_PLAIN: Final = frozenset({dict, list})

_FROZENDICT: Final[Any] = getattr(builtins, "frozendict", None)  # since Python 3.15

_NESTED: Final[tuple[Any, ...]] = (tuple, _FROZENDICT) if _FROZENDICT else (tuple,)
"""The frozen containers whose items need no hash."""

_NOT_NESTED: Final = IMMUTABLE | CONTAINERS

_FROZEN: Final = (*_NESTED, frozenset)

_BASES: Final = (OrderedDict, dict, list, deque, set, bytearray, array, *_FROZEN)

_MODEL_SLOTS: Final = {f"__pydantic_{n}__" for n in ("extra", "fields_set", "private")}


class Copied(list[Any]):
    """Arguments that only their message holds. Neither they nor its keywords need a local copy."""

    __slots__ = ()


class _Shared(Exception):
    """A value holds an object with an identity."""


class _Verdicts(dict[int, bool]):
    """Whether each frozen part of a message is a constant, by its `id`. `Parts` keeps it."""

    __slots__ = ()


def copy_value(value: Any, parts: Parts | None = None) -> Any:  # noqa: C901 - calls are slow
    """Return a copy of a value, or the value itself if it holds an object with an identity.

    Args:
        value: Anything.
        parts: The copies so far, by the `id` of their originals. It gets the new ones.

    Raises:
        EncodeError: The value is data, but the copy has failed.
    """
    if type(value) in IMMUTABLE:
        return value
    if parts is None:
        # The usual small message is a flat dict, which needs no search.
        if type(value) is dict:
            if len(value) < _MANY:  # `flat_copy`, inlined
                small = value.copy()
                for key, item in small.items():
                    if type(item) not in IMMUTABLE or type(key) not in IMMUTABLE:
                        break
                else:
                    return small
            elif (flat := flat_copy(value)) is not None:
                return flat
        parts = {}
    copy = (chosen := registration.derived.get(Copied)) and chosen.get(type(value))
    if copy is _other or copy is _same:  # such as a reference to an actor, or a member
        return value
    known = len(parts)
    try:
        return _whole(value, parts)
    except _Shared:
        while len(parts) > known:
            parts.popitem()
        return value
    except (
        Exception
    ) as error:  # an application's `encode` or `__hash__` may raise anything
        why = f"{type(error).__name__}: {error}"
        raise EncodeError(
            f"a {type(value).__name__} cannot be copied: {why}"
        ) from error


def flat_copy(value: dict[Any, Any]) -> dict[Any, Any] | None:
    """Return a copy of a dict whose keys and values are all immutable; else None."""
    copy = value.copy()  # first, since another thread may change the dict
    if len(copy) >= _MANY:
        return copy if _are_immutable(map(type, [*copy, *copy.values()])) else None
    for key, item in copy.items():
        if type(item) not in IMMUTABLE or type(key) not in IMMUTABLE:
            return None
    return copy


def arguments(
    args: Sequence[Any], kwargs: Mapping[str, Any] | None
) -> tuple[Copied, Any]:
    """Return local copies of the arguments of one message; it raises as `copy_value` does."""
    if type(args) is Copied:
        return args, kwargs
    if len(args) == 1 and not kwargs:
        return Copied((copy_value(args[0]),)), kwargs
    parts: Parts = {}
    copies = Copied([v if type(v) in IMMUTABLE else copy_value(v, parts) for v in args])
    return copies, kwargs and {k: copy_value(v, parts) for k, v in kwargs.items()}


def of_fault(field: Any) -> Any:
    """Copy a field of a Fault or an End: each argument and attribute of a rejection alone."""
    if type(field) is dict:
        return arguments((), field)[1] or {}
    if type(field) is list:
        return [
            [*map(copy_value, p)] if type(p) is list else copy_value(p) for p in field
        ]
    return copy_value(field)


def copied_items(parts: Parts) -> int:
    """Return the number of items in the containers of a local copy, and of bytes in its arrays."""
    copies = parts.values()
    count = sum(len(part) for part in copies if type(part) in CONTAINERS)
    if others := {*map(type, copies)} - CONTAINERS:
        arrays = {*filter(array_copies.has_memory, others)}
        count += sum(part.nbytes for part in copies if type(part) in arrays)
    return count


def _whole(value: Any, parts: Parts) -> Any:  # noqa: C901, PLR0912 - a call for each part is slow
    """Return the finished copy of a value."""
    work: Work = [top := {"value": value}]
    for holder in work:
        if type(holder) is dict:
            items: Any = holder.items()
        elif type(holder) is list:
            items = enumerate(holder)
        else:
            holder()
            continue
        has_plain_keys = True
        for key, item in items:
            if type(key) is not str and type(key) not in IMMUTABLE:
                has_plain_keys = False
            if (cls := type(item)) in IMMUTABLE:
                continue
            if cls not in _PLAIN or (known := id(item)) in parts:
                holder[key] = _part(item, parts, work)
                continue
            new = holder[key] = parts[known] = item.copy()
            if cls is dict:
                work.append(new)
            elif len(new) < _MANY or not _are_immutable(map(type, new)):
                for inner in new:
                    if type(inner) not in IMMUTABLE:
                        work.append(new)
                        break
        if not has_plain_keys:
            pairs = [(_hashed(key, parts, work), item) for key, item in items]
            holder.clear()
            holder.update(pairs)
    return top["value"]


def _part(value: Any, parts: Parts, work: Work) -> Any:
    """Return the copy of a value, and leave its items to `work`."""
    if (identity := id(value)) in parts:
        return parts[identity]
    if (cls := type(value)) in _PLAIN:
        work.append(new := parts.setdefault(identity, value.copy()))
        return new
    try:
        copy: Copy = registration.derived[Copied][cls]
    except KeyError:
        copy = parts.get(cls) or _choose(cls, parts)
    return copy(value, parts, work)


def _hashed(value: Any, parts: Parts, work: Work) -> Any:
    """Return the copy of a key or of a set's item. Its hash must not change later."""
    if type(value) in IMMUTABLE:
        return value
    if has_identity(type(value)):
        return _part(value, parts, work)
    return _whole(value, parts)


def _choose(cls: type, parts: Parts) -> Copy:
    """Return the function that copies the instances of a class, and remember it."""
    known = registration.derived.setdefault(Copied, {})  # a registration drops it
    copy = _copy_for(cls)
    if copy is _other and _has_fields(cls):
        parts[cls] = copy  # an annotation that cannot be evaluated yet may name it
    else:
        if len(known) >= _MOST_CLASSES:
            known.clear()
        known[cls] = copy
    return copy


def _copy_for(cls: Any) -> Copy:  # noqa: PLR0911 - one for each sort
    """Return the function that copies the instances of a class."""
    from clusterkit.values.classes.state_types import library_name  # noqa: PLC0415 - slow to import

    if base := next((each for each in _BASES if issubclass(cls, each)), None):
        return _copy_by_layout(cls, base)
    if array_copies.has_memory(cls):
        return _numpy_array
    # A member or a `ZoneInfo` compares by its identity, but can be sent.
    if issubclass(cls, Enum) or library_name(cls):
        return _same
    if cls is memoryview:
        return _view
    if registration.own_encoding(cls):
        return _rebuilt
    if _has_fields(cls) and any(map(_travels, cls.__mro__[:-1])):
        return _copy_by_layout(cls, object)
    return _other


def _copy_by_layout(cls: Any, base: Any) -> Copy:  # noqa: PLR0911 - one for each sort
    """Return the function for a container or an instance, whose built-in class is `base`."""
    members = [
        (each, *pair) for each in cls.__mro__[:-1] for pair in vars(each).items()
    ]
    makers = (
        v for _, k, v in members if k == "__new__" and type(v) is BuiltinMethodType
    )
    if next(makers, base.__new__).__self__ not in (base, dict):  # it is written in C
        return _rebuilt
    if cls.__flags__ & _NOT_INSTANTIABLE:
        return _rebuilt
    dicts = [member for _, name, member in members if name == "__dict__"]
    if dicts and not _is_settable(dicts[0]):
        return _rebuilt
    # A `defaultdict`'s slot has a function, which does not make the dict shared.
    slots: list[Any] = [
        member
        for owner, _, member in members
        if type(member) is MemberDescriptorType and owner is not defaultdict
    ]
    has_dict = bool(dicts)
    attributes = partial(_attributes, slots, has_dict) if slots or has_dict else None
    if base is _FROZENDICT:
        return partial(_frozen_dict, attributes)
    if base in _FROZEN:
        return partial(_frozen_container, base, attributes)
    if base is array:
        return partial(_typed_array, attributes)
    if base is not object:
        return partial(_container, base, attributes)
    copy: Copy = partial(_instance, attributes)
    if has_dict and not slots:
        copy = _simple_instance
    elif {slot.__name__ for slot in slots} == _MODEL_SLOTS:
        copy = partial(_model, *sorted(slots, key=lambda slot: slot.__name__))
    return copy if is_mutable(cls) else partial(_frozen_instance, copy)


def _is_settable(descriptor: Any) -> bool:
    """Return whether the `__dict__` of a class can be set; some define it as a mere view."""
    if isinstance(descriptor, property):
        return descriptor.fset is not None
    return type(descriptor) is GetSetDescriptorType


def _has_fields(cls: type) -> bool:
    """Return whether a class has fields, or is a model, which may have only extra values."""
    return bool(instance_fields(cls)) or hasattr(cls, "__pydantic_root_model__")


def _travels(cls: type) -> bool:
    return bool(registration.registered_name(cls) or registration.sent_fields(cls))


def _same(value: Any, *_: object) -> Any:
    return value


def _other(value: Any, *_: object) -> Any:
    """Return an object that is no data."""
    if _is_shared(type(value)):
        raise _Shared
    return value


def _is_shared(cls: type) -> bool:
    return has_identity(cls) or cls in (MethodType, BuiltinMethodType)


def _rebuilt(value: Any, parts: Parts, _: Work) -> Any:
    """Copy an instance as another node would, since only its class knows its parts."""
    if (sent := registration.instance_parts(value)) is None:
        return _other(value)
    # What `encode` has returned is short-lived, so its `id` must not get into `parts`.
    content = _whole(sent, {})
    new = parts[id(value)] = registration.instance_from_parts(Reader(bytes), content)
    return new


def _view(value: Any, parts: Parts, _: Work) -> Any:
    """Copy a memoryview, unless its memory cannot change."""
    if type(value.obj) is bytes:
        return value
    new = parts[id(value)] = memoryview(value.tobytes())
    return new


def _typed_array(attributes: Any, value: Any, parts: Parts, work: Work) -> Any:
    new = parts[id(value)] = array.__new__(type(value), value.typecode, value)
    return attributes(value, new, parts, work) if attributes else new


def _numpy_array(value: Any, parts: Parts, work: Work) -> Any:
    """Copy an array and the objects in it, unless it is read-only."""
    if array_copies.is_read_only(value):
        return value
    new, holders = array_copies.copy_of(value)
    parts[id(value)] = new
    for holder in holders:
        if not _are_immutable(map(type, items := [*holder.flat])):
            work += items, partial(array_copies.fill, holder, items)
    return new


def _simple_instance(value: Any, parts: Parts, work: Work) -> Any:
    new = parts[id(value)] = object.__new__(type(value))
    (attributes := new.__dict__).update(value.__dict__)
    work.append(attributes)
    return new


def _model(
    extra: Any, given: Any, private: Any, value: Any, parts: Parts, work: Work
) -> Any:
    """Do what `_instance` does for a pydantic model, in half of the time."""
    new = _simple_instance(value, parts, work)
    given.__set__(new, value.__pydantic_fields_set__.copy())
    for slot, held in (
        (extra, value.__pydantic_extra__),
        (private, value.__pydantic_private__),
    ):
        slot.__set__(new, held if held is None else _part(held, parts, work))
    return new


def _instance(attributes: Any, value: Any, parts: Parts, work: Work) -> Any:
    new = parts[id(value)] = object.__new__(type(value))
    return attributes(value, new, parts, work) if attributes else new


def _frozen_instance(copy: Copy, value: Any, parts: Parts, work: Work) -> Any:
    """Keep a constant the same object, since its receiver may compare it with `is`."""
    return value if _is_constant(value, parts) else copy(value, parts, work)


def _is_constant(value: Any, parts: Parts) -> bool:  # noqa: C901 - a call for each part is slow
    """Return whether nothing in a frozen instance needs a copy, at any depth.

    All parts that it meets get their verdict, so a message has each part searched only once.
    """
    verdicts: _Verdicts | None = parts.get(_Verdicts)
    if verdicts is not None and id(value) in verdicts:
        return verdicts[id(value)]
    held = _constant_items(value, parts)
    if held is None or _are_immutable(map(type, held)):
        return held is not None
    if verdicts is None:
        verdicts = parts[_Verdicts] = _Verdicts()
    verdicts[id(value)] = True
    waiting, mutable = [(id(value), held)], []
    holders: dict[int, list[int]] = {}
    for holder, items in waiting:  # the list grows meanwhile
        for item in items:
            if type(item) in IMMUTABLE:
                continue
            if (part := id(item)) not in verdicts:
                inner = _constant_items(item, parts)
                if inner is not None and _are_immutable(map(type, inner)):
                    verdicts[part] = True
                    continue
                if verdicts.setdefault(part, inner is not None):
                    waiting.append((part, inner))
            if not verdicts[part]:
                mutable.append(holder)
            holders.setdefault(part, []).append(holder)
    for part in mutable:  # whatever holds a mutable part needs a copy, too
        if verdicts[part]:
            verdicts[part] = False
            mutable += holders.get(part, ())
    return verdicts[id(value)]


def _constant_items(value: Any, parts: Parts) -> Any:  # noqa: PLR0911 - one for each sort
    """Return the items of a value; None if it needs a copy whatever they are."""
    cls: Any = type(value)
    if cls in _PLAIN:
        return None
    if cls in _FROZEN:
        return _items_of_dict(value) if cls is _FROZENDICT else value
    try:
        copy = registration.derived[Copied][cls]
    except KeyError:
        copy = parts.get(cls) or _choose(cls, parts)
    if copy is _same or (copy is _other and not _is_shared(cls)):
        return ()
    if getattr(copy, "func", None) is not _frozen_instance:
        return () if copy is _numpy_array and array_copies.is_read_only(value) else None
    if copy.args[0] is _simple_instance:
        return value.__dict__.values()
    if getattr(value, "__pydantic_private__", None) or getattr(
        value, "__pydantic_extra__", None
    ):
        return None
    attributes = getattr(value, "__dict__", {})
    slots = [
        getattr(value, n, None) for n in instance_fields(cls) if n not in attributes
    ]
    return *slots, *attributes.values()


def _attributes(
    slots: list[Any],
    has_dict: bool,  # noqa: FBT001 - bound by `partial`
    value: Any,
    new: Any,
    parts: Parts,
    work: Work,
) -> Any:
    """Give a copy all attributes of its original, without running the class's own code."""
    if has_dict:
        # A property may make a new dict, whose `id` no other part must get.
        held = parts[id(value), "__dict__"] = value.__dict__
        object.__setattr__(new, "__dict__", _part(held, parts, work))
    unfinished, items = [], []
    for slot in slots:
        with suppress(AttributeError):  # it is not set
            slot.__set__(new, item := slot.__get__(value))
            if type(item) not in IMMUTABLE:
                unfinished.append(slot)
                items.append(item)
    if items:
        pairs = zip(unfinished, items, strict=True)
        work += items, lambda: [slot.__set__(new, item) for slot, item in pairs]
    return new


def _container(base: Any, attributes: Any, value: Any, parts: Parts, work: Work) -> Any:
    """Copy a mutable container, without the methods that a subclass overrides."""
    new = parts[id(value)] = base.__new__(type(value))
    if issubclass(base, dict):
        items = dict(base.items(value))
        work += items, lambda: [base.__setitem__(new, *pair) for pair in items.items()]
        if isinstance(value, defaultdict):
            new.default_factory = value.default_factory
    elif base is bytearray:
        base.extend(new, value)
    elif base is set and _are_immutable(map(type, base.__iter__(value))):
        base.update(new, value)
    elif base is set:
        base.update(new, [_hashed(item, parts, work) for item in base.__iter__(value)])
    else:
        if base is deque:
            deque.__init__(new, (), value.maxlen)
        work += (held := [*base.__iter__(value)]), partial(base.extend, new, held)
    return attributes(value, new, parts, work) if attributes else new


def _frozen_container(
    base: Any, attributes: Any, value: Any, parts: Parts, work: Work
) -> Any:
    """Copy a tuple or a frozen set, unless nothing in it can change."""
    items = [*base.__iter__(value)]
    if (classes := {*map(type, items)}) <= IMMUTABLE and not attributes:
        parts[id(value)] = value
        return value
    if base is tuple and not classes <= _NOT_NESTED:
        # A tuple needs its items at once, so the innermost come first.
        for inner in _inner_containers(value, parts):
            _part(inner, parts, work)
    copy = _part if base is tuple else _hashed
    copies = [v if type(v) in IMMUTABLE else copy(v, parts, work) for v in items]
    if not attributes and all(map(is_, copies, items)):
        parts[id(value)] = value
        return value
    new = parts[id(value)] = base.__new__(type(value), copies)
    return attributes(value, new, parts, work) if attributes else new


def _frozen_dict(attributes: Any, value: Any, parts: Parts, work: Work) -> Any:
    """Do what `_frozen_container` does, for a `frozendict`."""
    for inner in _inner_containers(value, parts):
        _part(inner, parts, work)
    keys = [_hashed(key, parts, work) for key in _FROZENDICT.keys(value)]
    held = _FROZENDICT.values(value)
    items = [v if type(v) in IMMUTABLE else _part(v, parts, work) for v in held]
    if not attributes and all(map(is_, keys + items, _items_of_dict(value))):
        parts[id(value)] = value
        return value
    pairs = zip(keys, items, strict=True)
    new = parts[id(value)] = _FROZENDICT.__new__(type(value), pairs)
    return attributes(value, new, parts, work) if attributes else new


def _items_of_dict(value: Any) -> list[Any]:
    return [*_FROZENDICT.keys(value), *_FROZENDICT.values(value)]


def _inner_containers(value: Any, parts: Parts) -> list[Any]:
    """Return the `_NESTED` within one that have no copy yet, level by level from the last."""
    found, seen = [value], set()
    for outer in found:
        for item in (
            tuple.__iter__ if isinstance(outer, tuple) else _FROZENDICT.values
        )(outer):
            if (
                isinstance(item, _NESTED)
                and (inner := id(item)) not in parts
                and inner not in seen
            ):
                seen.add(inner)
                found.append(item)
    return found[:0:-1]
