"""`StatefulEntity`: an entity with a typed `state`, in place of `dump` and `load`.

`DurableEntity` adds transactions to it. Both write their rows with one `StateCodec`.
"""

from __future__ import annotations

from functools import partial
from inspect import getattr_static
from typing import TYPE_CHECKING, Any, ClassVar, Final, Generic, TypeVar, cast as typed

from clusterkit.actors.callables import is_async
from clusterkit.actors.classes.class_keywords import (
    has_type_variable,
    kind_of,
    type_argument,
)
from clusterkit.actors.entity import Entity
from clusterkit.actors.handlers import DecoratedMethod, is_durable_class
from clusterkit.actors.logs import checked_version
from clusterkit.actors.no_process import NoProcess
from clusterkit.actors.secrecy import is_secret
from clusterkit.errors import ConfigError
from clusterkit.values.changes.state_versions import EntityClass
from clusterkit.values.classes.registration import register_state

if TYPE_CHECKING:
    from clusterkit.values.rows.row import StateCodec

S = TypeVar("S")

HOOKS: Final = ("initial", "migrate")


class StatefulEntity(Entity, Generic[S]):
    """An `Entity` whose value is `self.state`, so that it needs no `dump` or `load`.

        class Vehicle(StatefulEntity[Trip], kind="vehicle"):
            @cast
            def moved(self, metres: float) -> None:
                self.state.metres += metres

    The types of a state, `initial`, `migrate` and the keyword `version` are those of
    `DurableEntity`. But the state lives in memory, and the host moves and saves it as it does
    any value. Assigning None to a state of the type `S | None` deletes it.

    The state is encoded after each message, except after a call with `read_only=True`. If it
    does not fit its type, or outgrows `Config.max_message` less 1 KiB, the entity crashes.
    After any crash of a handler, the next instance has the state as it was last encoded.
    `Rejected` undoes nothing.

    The state is also encoded or saved while a stream, or a handler with `concurrent=True`,
    is at an `await`. So let such a handler finish each change before it awaits. If such a
    handler crashes, the handlers that are still running fail, too.

    A stored state stays until you assign None, also after `exit`. If the class has its own
    `initial`, the None is stored instead. Without a store, a release drops the fields that
    its class lacks, also in a rollback.

    The encoding takes time in proportion to the size of the state. For a large, busy state,
    subclass `Entity`, and write `dump` and `load`.
    """

    _clusterkit_version: ClassVar[int] = 1
    _clusterkit_codec: ClassVar[StateCodec | None] = None

    def __init_subclass__(cls, *, version: int | None = None, **kwargs: Any) -> None:
        super().__init_subclass__(**kwargs)
        if version is not None:
            cls._clusterkit_version = checked_version(cls.__qualname__, version)
        cls._clusterkit_codec = None
        if not is_durable_class(cls):  # that has more to check
            _check_names(cls)
            check_hooks(cls)
            if (annotation := early_state_type(cls)) is not None:
                new_codec(cls, annotation).check(is_early=True)
            register_states(cls)

    @property
    def state(self) -> S:
        """The state of this entity. Change it in place, or assign a new state.

        `__init__` cannot use it yet. `DurableEntity.state` describes its types, and which
        objects the host copies after a message.
        """
        try:
            return self.__dict__["state"]  # type: ignore[no-any-return]
        except KeyError:
            raise _no_state_yet(self) from None

    @state.setter
    def state(self, value: S) -> None:
        if "state" not in self.__dict__:  # the load would replace it
            raise _no_state_yet(self)
        self.__dict__["state"] = value

    def initial(self) -> S:
        """Return the state of a new entity. By default that is `S()`, or None for `S | None`.

        `S` is the type of the state. Override this method if that type's constructor needs
        arguments. It may read `self.key`.
        """
        return typed("S", state_codec(type(self)).initial())

    @staticmethod
    def migrate(old: Any, version: int) -> Any:  # noqa: ARG004
        """Return a stored state in the form of the next version.

        When an entity is loaded, this method is called for each version from the stored
        version up to that of the class. The whole sequence may run twice. The method is not
        called for a state that is None, and must not return None. The new form is written
        to the store when the state next changes. By default this method returns the state
        unchanged.

        A load fails if the row lacks a declared field and also has an unknown one, because
        that looks like a rename. So raise `version` if one release removes a field and adds
        another.

        Args:
            old: The state as plain data: dicts, lists, text and numbers. Times and
                decimals are text.
            version: The version of `old`. Version 0 means that the class used to have a
                `dump`, and `old` is what that has returned.
        """
        return old

    @classmethod
    def _clusterkit_new_codec(cls, annotation: Any) -> StateCodec:
        """Return the checked codec for the type of the state; a hook for durable entities."""
        codec = new_codec(cls, annotation)
        codec.check()
        return codec


def state_codec(cls: type[StatefulEntity[Any]]) -> StateCodec:
    """Return the codec of the states of a class, with its `version` and `migrate`.

    Raises:
        ConfigError: The class names no type of a state, or one that cannot be stored.
    """
    if cls._clusterkit_codec is None:
        codec = cls._clusterkit_new_codec(_state_type(cls))
        if cls.initial is StatefulEntity.initial:
            codec.check_initial()
        cls._clusterkit_codec = codec
    return cls._clusterkit_codec


def new_codec(cls: type[StatefulEntity[Any]], annotation: Any) -> StateCodec:
    """Return a codec for the states of a class, without checking it."""
    from clusterkit.values.rows.row import StateCodec  # noqa: PLC0415 - slow to import

    migrate = None if cls.migrate is StatefulEntity.migrate else cls.migrate
    version, hides = cls._clusterkit_version, is_secret(cls, None)
    return StateCodec(annotation, cls, version, migrate, is_secret=hides)


def early_state_type(cls: type[StatefulEntity[Any]]) -> Any:
    """Return the type of the state; None if the class statement cannot know it yet."""
    try:
        annotation = type_argument(cls, StatefulEntity)
    except NameError:  # the type may be defined later; a node checks it when it starts
        return None
    return None if has_type_variable(annotation) else annotation


def _state_type(cls: type[StatefulEntity[Any]]) -> Any:
    try:
        annotation = type_argument(cls, StatefulEntity)
    except NameError as error:
        raise ConfigError(
            f"the type of the state of {cls.__name__} is unknown: {error}"
        ) from None
    if has_type_variable(annotation):
        raise ConfigError(
            f"{cls.__name__} does not name the type of its state; give it to the base "
            f"class, as in class {cls.__name__}({cls.__bases__[0].__name__}[MyState])"
        )
    return annotation


def register_states(cls: type[StatefulEntity[Any]]) -> None:
    """Let the states of a checked class carry its version in messages."""
    register_state(cls, _states)


def _states(cls: type[StatefulEntity[Any]]) -> list[tuple[type, EntityClass]]:
    """Return the classes whose instances are whole states of a class of entities."""
    from clusterkit.annotations.fields import fields_of  # noqa: PLC0415 - slow to import
    from clusterkit.annotations.forms import members_of  # noqa: PLC0415

    try:
        kind = kind_of(cls)
    except ConfigError:  # a base class
        return []
    migrate = getattr(cls.migrate, "__func__", cls.migrate)
    entity = EntityClass(
        kind, cls._clusterkit_version, migrate, partial(state_codec, cls)
    )
    members = members_of(type_argument(cls, StatefulEntity))
    return [
        (m, entity) for m in members if isinstance(m, type) and fields_of(m) is not None
    ]


def check_hooks(cls: type[StatefulEntity[Any]]) -> None:
    """Refuse an `initial` or a `migrate` that has the wrong form."""
    for name in HOOKS:
        if is_async(getattr(cls, name)):
            raise ConfigError(
                f"{cls.__qualname__}.{name} must be a plain def, not async"
            )
    if not isinstance(getattr_static(cls, "migrate"), staticmethod | classmethod):
        raise ConfigError(
            f"{cls.__qualname__}.migrate(old, version) must be a @staticmethod"
        )


def _check_names(cls: type[StatefulEntity[Any]]) -> None:
    if cls.dump is not Entity.dump or cls.load is not Entity.load:
        raise ConfigError(
            f"{cls.__qualname__} has a typed state, so it cannot have dump or load; read "
            "what dump has stored in migrate(old, version), as version 0"
        )
    for name in ("state", *HOOKS):
        found = getattr_static(cls, name)
        is_hidden = name == "state" and found is not vars(StatefulEntity)[name]
        if is_hidden or isinstance(found, DecoratedMethod):
            raise ConfigError(
                f"{cls.__qualname__} has a typed state, so it cannot use the name "
                f"{name!r}; rename it, or return the first state from initial()"
            )


def _no_state_yet(entity: Entity) -> AttributeError:
    text = (
        f"{type(entity).__name__} has no state in __init__ yet; return the first state "
        "from initial(), and use it in init() or later"
    )
    return NoProcess(type(entity), is_entity=True).error(text)
