"""Makes a class `Refund` with given fields, in each way that a program can."""

from dataclasses import field, make_dataclass
from typing import NamedTuple

import attrs
import pydantic

from clusterkit import register


def plain(*names, **options):
    fields = [(name, int, field(default=0, **options)) for name in names]
    return register(make_dataclass("Refund", fields))


def validated(*names):
    cls = make_dataclass("Refund", [(name, int, 0) for name in names])
    return register(pydantic.dataclasses.dataclass(cls))


def model(*names, **options):
    fields = dict.fromkeys(names, (int, 0))
    return register(pydantic.create_model("Refund", **fields, **options))


def aliased(*names):
    return model(
        *names, __config__={"alias_generator": str.upper, "populate_by_name": True}
    )


def open_model(*names):
    return model(*names, __config__={"extra": "allow"})


def by_name(cls, names, encode):
    def decode(data):
        return cls(**{name: data[name] for name in names if name in data})

    return register(cls, encode=encode, decode=decode)


def with_attrs(*names):
    cls = attrs.make_class("Refund", {name: attrs.field(default=0) for name in names})
    return by_name(cls, names, attrs.asdict)


def named_tuple(*names):
    cls = NamedTuple("Refund", [(name, int) for name in names])
    cls._field_defaults = dict.fromkeys(names, 0)
    cls.__new__.__defaults__ = (0,) * len(names)
    return by_name(cls, names, cls._asdict)


MAKERS = [plain, validated, model, aliased, open_model, with_attrs, named_tuple]
