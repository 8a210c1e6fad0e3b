"""Generates the compiled codec of a registered class from its annotations.

The code checks each field inline: a loop over the fields would cost as much
as the shortcut gains. msgpack gets the map of the fields as an array of names and values,
which differs only in its header; so it builds no map, and interns no keys. The
code for a row (`rows.py`) has the same checks, and leaves the packing to its caller.

A plain model, one whose validation only checks, is built without validation. The result is
the same: `Codec` also accepts values of the declared types from the same version of a
class, whatever its constraints say, and keeps them as they were sent.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum
from functools import lru_cache
from keyword import iskeyword
from types import NoneType, UnionType
from typing import (
    TYPE_CHECKING,
    Any,
    ClassVar,
    Final,
    Literal,
    TypeVar,
    Union,
    get_args,
    get_origin,
)

import msgpack

from clusterkit.annotations import MISSING
from clusterkit.annotations.fields import is_model
from clusterkit.annotations.forms import aliased, marked_type, qualifiers_of
from clusterkit.introspection import signature_of
from clusterkit.values.classes import registration
from clusterkit.values.classes.class_codecs import FINGERPRINT, OPTIONAL, VERSION_TAG
from clusterkit.values.packed import compiled_codec as codecs, extensions as ext
from clusterkit.values.packed.compiled_codec import MAX_ITEMS, CodecMiss, CompiledCodec
from clusterkit.values.packed.headers import array_header
from clusterkit.values.validation import KEYS

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

_compile: Final = lru_cache(maxsize=1024)(compile)
"""Each registration discards all compiled codecs, but their source mostly stays the same."""

_MAX_NESTING: Final = 24
"""Most annotations inside each other. It ends the search in a recursive class."""

_MAX_HEADERS: Final = 8
"""Bytes by which the headers of an instance's extension value, and of a tuple around it,
may exceed the header of its row."""

_LEAVES: Final = (str, int, float, bool, NoneType, bytes)
_CONCRETE: Final[dict[Any, type]] = {Sequence: list, Mapping: dict}
_MODEL_SLOTS: Final = (
    *("__dict__", "__pydantic_fields_set__"),
    *("__pydantic_extra__", "__pydantic_private__"),
)


def compile_codec(cls: type) -> CompiledCodec | None:
    """Return the compiled codec of a registered class; None if it has none."""
    try:
        return _Compiler().of_class(cls, _MAX_NESTING)
    except Exception:  # noqa: BLE001 - `CodecMiss`, or an annotation or default raises
        return None


def compile_rows(cls: type) -> CompiledCodec | None:
    """Return the codec that sends rows, for a class that has a compiled codec.

    Returns:
        None if no instance inside it can be a row.
    """
    try:
        row = _Compiler(keyed=_Compiler()).of_class(cls, _MAX_NESTING)
    except Exception:  # noqa: BLE001 - as above, after another thread's registration
        return None
    return codecs.of_outermost_row(row)


class _Compiler:
    """Builds the codecs of annotations; each method raises if an annotation has none.

    Args:
        keyed: Makes this a compiler of rows. It compiles the parts that keep their keys.
    """

    def __init__(self, keyed: _Compiler | None = None) -> None:
        self._keyed = keyed
        # Shared by all compilers of one form: a class may be inside many others.
        caches = registration.derived.setdefault(None, ({}, {}))
        self._classes: dict[type, CompiledCodec] = caches[keyed is not None]

    def of(self, annotation: Any, depth: int) -> CompiledCodec:  # noqa: PLR0911 - one for each kind
        if depth == 0:
            raise CodecMiss
        annotation, _ = qualifiers_of(annotation)
        origin, arguments = get_origin(annotation), get_args(annotation)
        cls = NoneType if annotation is None else origin or annotation
        if (named := aliased(annotation)) is not None:
            return self.of(named, depth - 1)
        if origin in (Union, UnionType):
            members = [self.of(each, depth - 1) for each in arguments]
            if self._keyed and sum(not each.leaves for each in members) > 1:
                return self._keyed.of(
                    annotation, depth
                )  # a row does not name its class
            return codecs.of_union(members)
        if origin is Literal and all(type(each) in _LEAVES for each in arguments):
            return codecs.of_literal(arguments)
        if cls is Any or cls is object or type(cls) is TypeVar:
            return codecs.of_leaves(*_LEAVES)
        if cls in _LEAVES:
            return codecs.of_leaves(*((float, int) if cls is float else (cls,)))
        if cls in (list, dict, tuple, set, frozenset, *_CONCRETE):
            return self._of_items(_CONCRETE.get(cls, cls), arguments, depth - 1)
        if not isinstance(cls, type):
            raise CodecMiss
        cls = marked_type(cls) or cls
        return (
            codecs.of_scalar(cls) if cls in ext.ENCODERS else self.of_class(cls, depth)
        )

    def _of_items(self, cls: Any, args: tuple[Any, ...], depth: int) -> CompiledCodec:
        if cls is dict:
            key, item = (self.of(each, depth) for each in args or (Any, Any))
            keys = tuple(kind for kind in key.leaves if kind in KEYS)
            if not keys:
                raise CodecMiss
            return codecs.of_dict(keys, item)
        # A shape describes all items alike, and a set is sorted by its bytes with keys.
        keyed = self._keyed or self
        if cls is tuple and args and args[1:] != (...,):
            items = codecs.of_fixed_list([keyed.of(each, depth) for each in args])
        else:
            compiler = self if cls in (list, tuple) else keyed
            items = codecs.of_list(compiler.of(args[0] if args else Any, depth))
        return items if cls is list else codecs.of_collection(cls, items)

    def of_class(self, cls: type, depth: int) -> CompiledCodec:
        if cls not in self._classes:
            self._classes[cls] = self._of_new_class(cls, depth)
        return self._classes[cls]

    def _of_new_class(self, cls: Any, depth: int) -> CompiledCodec:
        name, conversion = registration.current_registration(cls) or ("", None)
        if conversion is None or conversion.plain_fields is None:
            raise CodecMiss
        if issubclass(cls, Enum):
            parts = ((conversion.take(m), m) for m in cls.__members__.values())
            members = {msgpack.packb([name, content]): m for content, m in parts}
            return codecs.of_enum(cls, name, members)
        if registration.has_members(cls):  # only the general codec restores them
            raise CodecMiss
        fields = conversion.plain_fields()
        if fields is None or _runs_code(cls) or not all(map(_is_attribute, fields)):
            raise CodecMiss
        found = {n: self.of(field.annotation, depth - 1) for n, field in fields.items()}
        if conversion.fingerprint is None:
            code = _DataclassCode(cls, name, found)
        else:
            code = _ModelCode(cls, name, found, conversion.fingerprint().short)
        if self._keyed:
            return code.row_codec()
        for key, field in fields.items() if conversion.fingerprint else ():
            # Lenient validation takes a default for an equal value, even of another type.
            if field.default is not MISSING and field.default is not None:
                found[key].pack(field.default, msgpack.packb)
        return code.codec()


def _runs_code(cls: Any) -> bool:
    """Return whether the application would notice an instance that is thrown away."""
    return (
        cls.__new__ is not object.__new__
        or type(cls).__call__ is not type.__call__
        or hasattr(cls, "__del__")
    )


def _is_attribute(name: str) -> bool:
    """Return whether a name may stand in code. A subclass may print as any text."""
    is_ascii = type(name) is str and name.isascii()
    return is_ascii and name.isidentifier() and not iskeyword(name)


def _unpacker(fields: Collection[CompiledCodec]) -> Callable[[bytes], Any]:
    """Return the fastest function that can unpack the values of these fields."""
    if not all(each.is_plain for each in fields):
        return codecs.unpack_parts
    if any(dict in each.tags for each in fields):
        return codecs.unpack_plain
    # Without options it is faster; a map or an extension value fails the checks.
    return msgpack.unpackb  # type: ignore[no-any-return]


def _for_each(name: str, body: list[str], *after: str) -> Iterator[str]:
    """Yield the lines that return a list with the `result` of `body` for each of `items`."""
    yield "if type(items) is not list: raise CodecMiss"
    yield "results = []"
    yield f"for {name} in items:"
    yield from (f" {line}" for line in body)
    yield " results.append(result)"
    yield from after
    yield "return results"


class _DataclassCode:
    """Writes `pack` and `unpack` for a class. `v0` is the value of its first field."""

    _more_in_row: ClassVar[dict[str, str]] = {}  # the variables of further entries

    def __init__(self, cls: Any, name: str, fields: dict[str, CompiledCodec]) -> None:
        self._cls, self._name, self._fields = cls, name, fields
        self._values = {field: f"v{n}" for n, field in enumerate(fields)}
        state = registration.versioned_named(name)
        self._tag = state and state.tag
        self._as_dict = (
            f"{{{', '.join(f'{k!r}: {v}' for k, v in self._values.items())}}}"
        )
        self._globals: dict[str, Any] = {
            "cls": cls,
            "CodecMiss": CodecMiss,
            "new_tuple": tuple.__new__,
            "ExtType": msgpack.ExtType,
            "unpackb": _unpacker(fields.values()),
        }

    def codec(self) -> CompiledCodec:
        """Compile the functions for an extension value with keys."""
        write = [*self._write(), f"result = new_tuple(ExtType, ({ext.INSTANCE}, data))"]
        read = [
            f"if type(value) is not slice or value.start != {ext.INSTANCE}: raise CodecMiss",
            "data = value.stop",
            *self._read(),
            "else: raise CodecMiss",
        ]
        return self._compiled(write, read)

    def row_codec(self) -> CompiledCodec:
        """Compile the functions for a row. `pack` needs a `RowPacker`."""
        entries = ({VERSION_TAG: "tag"} if self._tag else {}) | self._values
        entries |= self._more_in_row
        row = f"[{', '.join(entries.values())}]"
        saved = len(msgpack.packb([self._name, [*entries]])) + _MAX_HEADERS
        write = [*self._write_row(), f"result = {row}"]
        read = [
            "if type(value) is not list: raise CodecMiss",
            f"{row} = value",
            *self._read_row(),
        ]
        shapes = {field: codec.shape for field, codec in self._fields.items()}
        shape = [self._name, {key: shapes.get(key) for key in entries}]
        return self._compiled(write, read, saved)._replace(shape=shape)

    def _compiled(
        self, write: list[str], read: list[str], saved: int = 0
    ) -> CompiledCodec:
        """Compile the functions around the lines that write and read one form.

        `saved` is what each instance adds to `RowPacker.saved`.
        """
        count = [f"packer.saved += {saved}"] if saved else []
        count_all = [f"{line} * len(results)" for line in count]
        pack = [
            "if type(instance) is not cls: raise CodecMiss",
            *(f"{v} = instance.{field}" for field, v in self._values.items()),
            *self._conversions(packs=True),
            *write,
        ]
        unpack = [*read, *self._conversions(packs=False), *self._build()]
        for lines in (
            ["def pack(instance, packer):", *pack, *count, "return result"],
            ["def unpack(value):", *unpack, "return result"],
            ["def pack_list(items, packer):", *_for_each("instance", pack, *count_all)],
            ["def unpack_list(items):", *_for_each("value", unpack)],
        ):
            code = _compile("\n ".join(lines), f"<codec of {self._name!r}>", "exec")
            exec(code, self._globals)  # noqa: S102 - as dataclasses do
        levels = 1 + max((each.levels for each in self._fields.values()), default=0)
        tags: dict[type, object] = {self._cls: self._name.encode()}
        functions = self._globals["pack"], self._globals["unpack"]
        for_lists = self._globals["pack_list"], self._globals["unpack_list"]
        return CompiledCodec(*functions, tags, levels, for_lists=for_lists)

    def _constant(self, value: object) -> str:
        """Return a name by which the code reaches a value."""
        name = f"c{len(self._globals)}"
        self._globals[name] = value
        return name

    def _conversions(self, *, packs: bool) -> Iterator[str]:
        """Yield the lines that check and convert the value of each field."""
        for v, codec in zip(self._values.values(), self._fields.values(), strict=True):
            if codec.leaves:
                yield f"if {self._is_none_of(v, codec.leaves)}: raise CodecMiss"
            elif codec.items and codec.keys:
                yield f"if type({v}) is not dict or len({v}) > {MAX_ITEMS}: raise CodecMiss"
                yield f"for key, item in {v}.items():"
                yield f" if {self._is_none_of('key', codec.keys)}: raise CodecMiss"
                yield f" if {self._is_none_of('item', codec.items)}: raise CodecMiss"
            elif codec.items:
                yield f"if type({v}) is not list: raise CodecMiss"
                if packs:
                    yield f"if len({v}) > {MAX_ITEMS}: raise CodecMiss"
                yield f"for item in {v}:"
                yield f" if {self._is_none_of('item', codec.items)}: raise CodecMiss"
            elif packs:
                yield f"{v} = {self._constant(codec.pack)}({v}, packer)"
            else:
                yield f"{v} = {self._constant(codec.unpack)}({v})"

    def _is_none_of(self, value: str, types: tuple[type, ...]) -> str:
        return " and ".join(f"type({value}) is not {self._constant(t)}" for t in types)

    def _headers(self, count: int) -> tuple[bytes, bytes]:
        """Return what precedes so many entries on the wire, and in an array."""
        packer = msgpack.Packer()
        start = array_header(2) + packer.pack(self._name)
        return start + packer.pack_map_header(count), array_header(2 * count)

    def _packed(self, more: dict[str, str]) -> str:
        """Return an expression that packs the fields, and `more` entries."""
        first = {VERSION_TAG: self._constant(self._tag)} if self._tag else {}
        entries = first | self._values | more
        start, array = self._headers(len(entries))
        items = ", ".join(f"{key!r}, {v}" for key, v in entries.items())
        return f"packer([{items}]).replace({array!r}, {start!r}, 1)"

    def _unpacked(self, keyword: str, more: dict[str, str]) -> Iterator[str]:
        """Yield a branch that reads the fields, and `more` entries, into variables."""
        entries = ({VERSION_TAG: "tag"} if self._tag else {}) | self._values | more
        start, array = self._headers(len(entries))
        targets = ", ".join(f"k{n}, {v}" for n, v in enumerate(entries.values()))
        yield f"{keyword} data.startswith({start!r}):"
        yield f" [{targets}] = unpackb(data.replace({start!r}, {array!r}, 1))"
        for n, key in enumerate(entries):
            yield f" if k{n} != {key!r}: raise CodecMiss"
        if self._tag:
            yield f" if tag != {self._constant(self._tag)}: raise CodecMiss"

    def _write(self) -> Iterator[str]:
        yield f"data = {self._packed({})}"

    def _read(self) -> Iterator[str]:
        return self._unpacked("if", {})

    def _write_row(self) -> Iterator[str]:
        if self._tag:
            yield f"tag = {self._constant(self._tag)}"

    def _read_row(self) -> Iterator[str]:
        if self._tag:
            yield f"if tag != {self._constant(self._tag)}: raise CodecMiss"

    def _build(self) -> Iterator[str]:
        parameters = signature_of(self._cls.__init__).parameters.values()
        in_order = [p.name for p in parameters if p.kind is p.POSITIONAL_OR_KEYWORD]
        if in_order[1:] == [*self._values]:
            yield f"result = cls({', '.join(self._values.values())})"
        else:
            yield f"result = cls(**{self._as_dict})"


class _ModelCode(_DataclassCode):
    """Writes the code for a model, which also has a fingerprint and may have unset fields."""

    _more_in_row: ClassVar = {OPTIONAL: "unset", FINGERPRINT: "fingerprint"}
    _UNSET: Final = "[name for name in order if name not in given]"
    _TAKE_GIVEN: Final = (
        "if instance.__pydantic_extra__: raise CodecMiss",
        "if instance.__pydantic_private__: raise CodecMiss",
        "given = instance.__pydantic_fields_set__",
    )
    _READ_UNSET: Final = (
        " if type(unset) is not list: raise CodecMiss",
        " if not names.issuperset(unset): raise CodecMiss",
        " given = names.difference(unset)",
    )

    def __init__(
        self, cls: Any, name: str, fields: dict[str, CompiledCodec], fingerprint: bytes
    ) -> None:
        super().__init__(cls, name, fields)
        self._fingerprint = repr(fingerprint)
        base: Any = next(filter(is_model, reversed(cls.__mro__)))
        if {*base.__slots__} != {*_MODEL_SLOTS}:
            raise CodecMiss
        self._setters = [vars(base)[slot].__set__ for slot in _MODEL_SLOTS]
        self._globals |= {"names": {*fields}, "order": [*fields], "new": object.__new__}

    def _write(self) -> Iterator[str]:
        last = {FINGERPRINT: self._fingerprint}
        unset = {OPTIONAL: self._UNSET}
        yield from self._TAKE_GIVEN
        yield f"if given >= names: data = {self._packed(last)}"
        yield f"else: data = {self._packed(unset | last)}"

    def _read(self) -> Iterator[str]:
        last = {FINGERPRINT: "fingerprint"}
        yield from self._unpacked("if", last)
        yield " given = {*names}"
        yield from self._unpacked("elif", {OPTIONAL: "unset"} | last)
        yield from self._READ_UNSET

    def _write_row(self) -> Iterator[str]:
        yield from super()._write_row()
        yield from self._TAKE_GIVEN
        yield f"unset = None if given >= names else {self._UNSET}"
        yield f"fingerprint = {self._fingerprint}"

    def _read_row(self) -> Iterator[str]:
        yield from super()._read_row()
        yield "if unset is None: given = {*names}"
        yield "else:"
        yield from self._READ_UNSET

    def _build(self) -> Iterator[str]:
        extra = "{}" if self._cls.model_config.get("extra") == "allow" else "None"
        values = (self._as_dict, "given", extra, "None")
        yield f"if fingerprint != {self._fingerprint}: raise CodecMiss"
        yield "result = new(cls)"
        for setter, value in zip(self._setters, values, strict=True):
            yield f"{self._constant(setter)}(result, {value})"
