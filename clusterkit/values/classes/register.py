"""`register`: lets the instances of a class travel. `registration.py` keeps the tables."""

from __future__ import annotations

from dataclasses import is_dataclass
from typing import TYPE_CHECKING, Any, TypeVar, overload

from clusterkit.errors import ConfigError
from clusterkit.values.classes.annotated_classes import is_plain_enum
from clusterkit.values.classes.registration import (
    checked_conversion,
    kept_plain,
    register_conversion,
)

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")
C = TypeVar("C", bound=type[Any])


@overload
def register(cls: C, /, *, name: str | None = None, plain: bool = False) -> C: ...
@overload
def register(
    cls: type[T],
    /,
    *,
    name: str | None = None,
    encode: Callable[[T], Any],
    decode: Callable[[Any], T],
) -> type[T]: ...
@overload
def register(
    *,
    name: str | None = None,
    encode: Callable[[Any], Any] | None = None,
    decode: Callable[[Any], Any] | None = None,
    plain: bool = False,
) -> Callable[[C], C]: ...
def register(
    cls: Any = None,
    /,
    *,
    name: str | None = None,
    encode: Callable[[Any], Any] | None = None,
    decode: Callable[[Any], Any] | None = None,
    plain: bool = False,
) -> Any:
    """Allow instances of a class as arguments and results.

    A dataclass, enum or pydantic model needs no registration if an annotation of a handler,
    feed or task names it, or if a `Log` or a function of `ExactlyOnce` does. The class may
    also appear in a field of such a class, in a union or in a generic. It travels under the
    name that `register` would give it, so both processes must import the actor or register
    the class. On an entity's hosts, the annotations of `dump`, `load` and `merge` count, too.

    These classes still need `register`:

    - A subclass of an annotated class, and the class of a value under `Any`.
    - A class that an annotation cannot reach at run time: one that is imported under
      `TYPE_CHECKING`, or a local class in an annotation that is text.
    - A class that SQLAlchemy maps.
    - A class in the arguments or unannotated attributes of a `Rejected`, other than an
      enum; otherwise they become text.
    - A class in a private attribute or an `init=False` field of a registered class, unless
      the instance is stored, and the field is compared.
    - One of two classes with the same name: decorate it with `@register(name=…)`. Until
      then, sending an unregistered one raises an `EncodeError` that names both.

    Register the same class under the same name on both nodes. `register` works as a
    decorator, with or without arguments. Dataclasses, enums and pydantic models need
    no arguments:

        @register
        @dataclass(frozen=True)
        class Order:
            item: str
            count: int = 1

    Any other class needs two functions:

        register(Version, encode=str, decode=Version)

    The fields of dataclasses and models are sent by name. So a later version of the class
    may add a field with a default: it takes the default if an older node sends the value.
    The receiver drops fields that it does not know, but a host writes them back when it
    stores a post, or starts a task from one. If a value has an unknown field and
    also lacks a field, that looks like a rename. So remove one field and add another in
    separate deploys. A stored post or durable task with such a value waits. A call or a new
    post raises `BadArguments`, a cast is dropped and counted, and an answer raises
    `RemoteFault` or `DecodeError`. The state of a durable entity carries its `version`: a
    newer receiver migrates it, and an older one refuses it.

    A model with `extra="forbid"` refuses an unknown field only if the sender has set it.
    For pydantic, a change in place, such as `order.tags.append(…)`, does not set a field.
    So a stored post or task is also refused if the field is a list, dict or set with items.

    **Renaming a class.** First let all processes read the new name, with `register(Old,
    name="New")`. Then rename the class, and keep `register(New, name="Old")` for as long as
    stored posts, tasks or tables contain the old name. For several old names, call
    `register` once for each. New rows get the name that was registered last.

    **Dataclasses and models.** An instance arrives with the values that its fields had.
    Its constructor runs on the receiver, and so sets the attributes that are not fields.
    If the constructor changes a field, the field is set back. For a pydantic model (2.11
    or later), the constructor is strict validation. A field with `init=False` is left to
    the constructor if its value cannot be sent or decoded, or contains the instance
    itself. Give an `InitVar` a default, because instances do not keep its value.

    **Instances that the constructor refuses.** This can happen when the time in a
    `FutureDatetime` field has passed, or after a field was assigned a new value. The result
    depends on which version of the class made the instance. A version consists of the
    fields, constraints, validators and `__post_init__`.

    - From the same version, a message arrives and a stored value loads. The exception is
      a message with a model that has no validators and a value of the wrong type.
    - From another version, a message is refused, unless lenient validation of a model
      gives equal values. A stored or handed-over value loads if its fields have the
      declared types.

    Such an instance lacks the attributes that `__post_init__` would have set after it
    raised. If the constructor converts a field of another version to another type, the
    field stays converted. So a new version of a class can read the form of an old one.

    **Enums.** A member of a registered enum arrives as the member of the same name. An
    unregistered `IntEnum`, `StrEnum` or `(str, Enum)` travels as its plain value. The receiver
    makes the member wherever its own annotation names the enum: in a parameter, a field, or
    the result of a call, stream or feed. Elsewhere the value stays plain, also in a union such
    as `Plan | str`. Do not add or remove a bare `@register` once such an enum is deployed,
    because old processes would refuse calls, drop casts and fail to read answers.

    To get members of an enum that has `plain=True`, take two deploys. First write
    `Plan(plan).value` wherever an argument or an answer becomes text, as in a key, a step's
    name or a URL. A member of a `(str, Enum)` prints as `Plan.PRO`, where its plain value
    printed as `pro`. A value from the state or from a step's result is a member already, so
    leave its text as it is. Then remove the whole decorator. Running sagas then get
    members, too. So if a saga tests such an argument with `is`, its replay takes another
    branch; let those runs end first.

    **Subclasses** of `str`, `int`, `UUID`, `Decimal`, `date` and `datetime`, such as
    asyncpg's `UUID`, arrive as the base class. Register such a subclass if its instances
    have attributes.

    **The types of a state** need no registration: `time`, `ZoneInfo`, `complex`,
    `Fraction`, paths, IP addresses, `deque`, `Counter`, `OrderedDict`, and pydantic's URLs,
    secrets and `NameEmail`. An annotation is enough for a named tuple, an attrs class, and
    a class with a pydantic schema of its own. Named tuples and attrs classes are built
    without their constructors. A secret is sent and stored in clear, and shown as
    asterisks. In private attributes these values are stored, but not sent. Secrets, URLs
    with passwords and paths are left out there, because they belong to the host. In a
    `Rejected`, these values need an annotation, or they become text; a secret always does.
    A state can hold two
    things that cannot be sent: an integer over 64 bits, and a dict whose keys are instances of
    your own classes, other than enums. A `bytearray` arrives as `bytes`.

    **Datetimes** need no registration. A `datetime` keeps its `ZoneInfo` if the receiver
    has the same rules for that zone. Otherwise it arrives with a fixed offset.

    **Numpy arrays** need no registration, only numpy on both nodes. A node without numpy
    answers a call with `BadArguments`.

    - An array may hold booleans, numbers, text, bytes, `datetime64`, `timedelta64` or
      structures. It arrives writable, with its shape, byte order and dtype, but without
      the dtype's `metadata`. An array in Fortran order keeps that order; any other
      arrives in C order.
    - The sender gets `EncodeError` for objects, `StringDType`, `longdouble`, the dtypes
      of other packages, and subclasses such as masked arrays.
    - A scalar that equals a `bool`, `int`, `float`, `str` or `bytes` arrives as that
      plain value. Other scalars keep their type.
    - Arrays and scalars are not sent in private attributes or in fields with
      `init=False`. In the arguments and attributes of a `Rejected` they become text.
    - The sender copies an array over 64 KiB once, or more often if it is inside a tuple
      or an instance. The receiver copies it once more than it would copy `bytes`.
    - `register(numpy.ndarray, encode=…, decode=…)` replaces this form. Keep that call as
      long as stored values have its form.
    - Tables and `dump` take arrays. The state of a durable entity is JSON, so it needs
      `array.tolist()` or that call of `register`.

    Args:
        cls: The class. Its subclasses must be registered themselves.
        name: Its name in messages and stored values; the class's name by default.
            After `register(cls, name=…)` of a dataclass, messages have the class's name,
            and both names are read.
        encode: Returns a value that can be sent, for an instance. It may run several
            times for one message.
        decode: Returns an instance, for what `encode` returned.
        plain: For an enum of texts or numbers: let receivers keep its plain values.

    Returns:
        The class itself. If a module was imported twice, as a script is that its own
        actors import, both get the class that was registered first.

    Raises:
        ConfigError: Another class has the name, the class needs `encode` and `decode`,
            or `plain` does not fit the class or the other options.
    """
    if plain:
        if name or encode or decode:
            raise ConfigError(
                "plain=True registers nothing, so it takes no other option"
            )
        return _keep_plain if cls is None else _keep_plain(cls)
    if cls is None:
        return lambda cls: register_conversion(
            cls, name, checked_conversion(cls, encode, decode)
        )
    conversion = checked_conversion(cls, encode, decode)
    sends_own_name = encode is None and bool(is_dataclass(cls))
    if name is None or not sends_own_name:
        return register_conversion(cls, name, conversion)
    # Messages keep the class's own name, and the given name is only read and stored. So all
    # nodes can learn a new name in one deploy, before the next deploy renames the class.
    register_conversion(cls, name, conversion)
    return register_conversion(cls, None, conversion, stored_name=name)


def _keep_plain(cls: C) -> C:
    if not is_plain_enum(cls):
        raise ConfigError(f"plain=True is for an enum of texts or numbers, not {cls!r}")
    kept_plain.add(cls)
    return cls
