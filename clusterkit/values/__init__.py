"""An application's values: what counts as data, and each form that a value takes. No I/O.

`mutable.py` says what counts as data, and `validation.py` which keys and depths are allowed.
`classes/` knows which classes travel. An *instance* is an object of such a class, as of a
dataclass or a model. Read both tables before you add a rule for values.

| a value goes | as | code |
|---|---|---|
| to another node | msgpack | `wire/codec.py`, with `packed/` |
| to an actor of this node, from an actor or from trio | a local copy | `local_copy.py` |
| the same, from other code on asyncio or from a thread | msgpack, and back | `bridge/copies.py` |
| in a durable call within this node | msgpack, and back | `Runtime.copy_of` |
| to any actor of this node, in a simulation | msgpack, and back | `Runtime.copy_of` |
| into a saga's step | a copy whose instances must not change | `sagas/steps/try_copies.py` |
| into a typed state, a log, or a step's result | JSON | `rows/` |
| into a table, a `dump`, a post, a task's arguments | stored msgpack | `wire/stored_values.py` |
| into the stored answer of a durable call | msgpack | `durable/encoded_answer.py` |

An instance that has an unknown field and also lacks a declared one may have a renamed field.
Then it is refused, unless a history shows that the unknown field was removed.

| a renamed field in | is noticed by | which asks |
|---|---|---|
| a message, or a value that moves with its entity | `changes/rename_detector.py` | the field histories of all kinds on this host |
| a post, a task's arguments, a stored answer | `changes/rename_detector.py` | the kind's field history |
| a typed state | `rows/objects.py` | the kind's field history |
| an entry of a log, a step's result | `rows/objects.py` | no history |
| a table, or the row of a `dump` | `changes/row_renames.py` | the history of classes |

A field history is in `entities/field_history.py`, and the history of classes in
`store/class_history.py`. A renamed parameter of a post, a task or an undo is noticed by
`changes/parameter_names.py`, from the names that are stored beside the arguments.
"""
