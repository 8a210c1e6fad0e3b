"""The conversion of a pydantic model; `field_codec.py` has what it shares with a dataclass.

The shortcut `model` neither copies nor compares the values for a plain model (see
`is_plain_model`) of the same version. It still validates them. It serves stored values,
and those that a compiled codec declines. Without it, nested models of 1 kB then take 1.7
times the CPU time to decode.
"""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from clusterkit.annotations import MISSING
from clusterkit.annotations.fields import Field, extra_of, fields_of
from clusterkit.values.classes.class_codecs import (
    FINGERPRINT,
    OPTIONAL,
    VERSION_TAG,
    OptionalValue,
)
from clusterkit.values.classes.field_codec import (
    FieldCodec,
    are_equal,
    copy_containers,
    getter_of,
    optional_value,
)
from clusterkit.values.mutable import LEAVES

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.values.classes.class_codecs import Reader

_CLASHES: Final = OPTIONAL + OPTIONAL
"""The key for those extra values of a model whose names cannot be keys."""

_PLAIN_TYPES: Final = frozenset(
    {
        *("any", "none", "bool", "int", "float", "str", "bytes", "literal", "enum"),
        *("date", "datetime", "timedelta", "decimal", "uuid", "is-instance"),
        *("list", "tuple", "set", "frozenset", "dict"),
        *("default", "nullable", "union", "tagged-union"),
        *("definitions", "definition-ref"),
        *("model", "model-fields", "model-field", "typed-dict", "typed-dict-field"),
        *("dataclass", "dataclass-args", "dataclass-field"),
    }
)

_SCHEMA_HOOKS: Final = ("custom_init", "post_init")
_INNER: Final = (
    *("schema", "items_schema", "keys_schema", "values_schema"),
    *("extras_schema", "extras_keys_schema", "choices", "fields", "definitions"),
)


class ModelFields(FieldCodec):
    """Converts the instances of a pydantic model.

    Validation is strict: what arrives has the types that the sender's instance had.
    """

    @cached_property
    def _fields_of(self) -> Callable[[Any], dict[str, Any]]:
        return getter_of(self._cls.model_fields)

    @cached_property
    def _plain_fields(self) -> frozenset[str] | None:
        """The names of the fields, if the model is plain."""
        names = frozenset(self._fields)  # this completes the model
        return names if is_plain_model(self._cls) else None

    def _fields_if_plain(self) -> dict[str, Field] | None:
        # No instance may exist yet, so an annotation may still name an undefined class.
        self._cls.model_rebuild(raise_errors=False)
        if not self._cls.__pydantic_complete__ or self._plain_fields is None:
            return None
        return self._fields

    def _take(self, instance: Any) -> dict[str, Any]:
        content = self._fields_of(instance)
        rest: dict[str, Any] = {}
        if extra := instance.__pydantic_extra__:
            for name, value in extra.items():
                clashes = name in content or name.startswith(OPTIONAL)
                (rest if clashes else content)[name] = value
        given = instance.__pydantic_fields_set__
        if not given.issuperset(content):
            content[OPTIONAL] = [name for name in content if name not in given]
        cls = self._cls
        if rest:
            content[_CLASHES] = OptionalValue(rest, f"{cls.__name__}.model_extra", cls)
        if private := instance.__pydantic_private__:
            for name, value in private.items():
                content[OPTIONAL + name] = OptionalValue(
                    value, f"{cls.__name__}.{name}", cls
                )
        return content

    def _build(self, content: Any, reader: Reader) -> Any:
        """Return a model; by the shortcut, if it is plain and of this version."""
        names = self._plain_fields if reader.takes_shortcut else None
        if names is None or type(content) is not dict:
            return self._build_any(content, reader)
        sent = content.copy()
        theirs, unset = sent.pop(FINGERPRINT, None), sent.pop(OPTIONAL, MISSING)
        sent.pop(VERSION_TAG, None)
        if sent.keys() != names or not self._fingerprint.matches(theirs):
            return self._build_any(content, reader)
        try:
            model = self._cls.__pydantic_validator__.validate_python(
                sent, strict=True, by_alias=False, by_name=True
            )
        except Exception as error:  # noqa: BLE001 - as in `_instance`
            model = self._build_refused(error, sent, content, reader)
        else:
            model.__dict__.update(sent)  # it has made a float of an int, for example
        if unset is not MISSING:
            model.__pydantic_fields_set__.difference_update(unset)
        return model

    def _build_any(self, content: Any, reader: Reader) -> Any:
        sent = {k: v for k, v in content.items() if not k.startswith(OPTIONAL)}
        if extra_of(self._cls) == "forbid" and sent.keys() > self._fields.keys():
            # A later version has added these, and nobody has set them. But a container may
            # have been filled in place, so stored work with one waits for that version.
            for name in {*content.get(OPTIONAL, ())} - self._fields.keys():
                has_items = isinstance(sent.get(name), list | dict | set) and sent[name]
                if reader.stored is None or not has_items:
                    sent.pop(name, None)
        model = self._instance(sent, content, reader)
        if _CLASHES in content and model.model_extra is not None:
            rest = optional_value(content, OPTIONAL, reader)
            if rest is not MISSING:
                model.model_extra.update(rest)
                model.model_fields_set.update(rest)
        model.model_fields_set.difference_update(content.get(OPTIONAL, ()))
        for name in self._cls.__private_attributes__:
            value = optional_value(content, name, reader)
            if value is not MISSING:
                setattr(model, name, value)
        return model

    def _declared(self) -> dict[str, Field]:
        return fields_of(self._cls) or {}

    def _construct(self, values: dict[str, Any], *, strict: bool = True) -> Any:
        cls = self._cls
        data = values["root"] if cls.__pydantic_root_model__ else values
        return cls.model_validate(data, strict=strict, by_alias=False, by_name=True)

    def _construct_leniently(self, values: dict[str, Any]) -> Any:
        fields = self._fields
        given = {
            name: copy_containers(value)
            for name, value in values.items()
            if name not in fields or not are_equal(value, fields[name].default)
        }
        try:
            model = self._construct(given, strict=False)
        except Exception:  # noqa: BLE001 - the caller has the error of the strict attempt
            return None
        kept = {**(model.model_extra or {}), **vars(model)}
        if not all(are_equal(kept[n], v) for n, v in values.items() if n in kept):
            return None
        model.model_fields_set.update(values.keys() & kept.keys())
        return model

    def _assemble(self, values: dict[str, Any]) -> Any:
        # Not `model_construct`, which reads aliases and lets `model_post_init` raise.
        cls = self._cls
        own: dict[str, Any] = {}
        for name, info in cls.model_fields.items():
            own[name] = (
                values[name]
                if name in values
                else info.get_default(call_default_factory=True, validated_data=own)
            )
        extra, given = None, values.keys() & own.keys()
        if cls.model_config.get("extra") == "allow":
            extra = {n: v for n, v in values.items() if n not in own}
            given = set(values)
        model = cls.__new__(cls)
        object.__setattr__(model, "__dict__", own)
        object.__setattr__(model, "__pydantic_fields_set__", given)
        if not cls.__pydantic_root_model__:
            object.__setattr__(model, "__pydantic_extra__", extra)
            object.__setattr__(model, "__pydantic_private__", None)
        # It sets the private attributes, and may refuse the values again.
        with suppress(Exception):
            model.model_post_init(None)
        return model


def is_plain_model(cls: Any) -> bool:
    """Return whether the validation of a model, and of the classes in it, only checks.

    Such a model is *plain*. Its validation runs no code of the application, so it cannot
    change a value in place. It makes no subclass of a value either, such as a named tuple.
    The answer comes from the model's core schema; what is unknown there is not plain.
    """
    return (
        cls.__pydantic_complete__
        and not cls.__pydantic_root_model__
        and cls.model_validate.__module__.startswith("pydantic.")
        and _is_plain(cls.__pydantic_core_schema__)
    )


def _is_plain(part: Any) -> bool:
    """Return whether a schema is plain, or all schemas in a list or map."""
    if isinstance(part, (list, tuple)):
        return all(map(_is_plain, part))
    if not isinstance(part, dict):
        return True  # the label of a choice
    if not isinstance(part.get("type"), str):  # a field may be named `type`
        return all(map(_is_plain, part.values()))
    return (
        part["type"] in _PLAIN_TYPES
        and not any(map(part.get, _SCHEMA_HOOKS))
        and not callable(part.get("discriminator"))
        # A literal gives the member of an enum for its value.
        and LEAVES.issuperset(map(type, part.get("expected", ())))
        and all(_is_plain(part[key]) for key in _INNER if key in part)
    )
