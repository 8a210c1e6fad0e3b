"""What users write and hold: `GenServer`, `Entity`, handlers, references, streams.

**Classes.** `server.py` is `GenServer`, with the defaults of `mailbox`, `restart` and
`intensity`, and `class_options.py` checks such values. `server.py` also has `Caller`,
`Down`, and the errors of an instance without a node. `entity.py` adds keys and `remind`;
the default of `idle` is in `entities/kind.py`. `durable.py` adds the stored state,
refuses the handlers and methods that a durable entity cannot have, and words
`NoSuchEntity`. `supervisor.py` adds children, and the default strategy.
`class_keywords.py` reads `kind=` and the type of the state. `secrecy.py` applies
`__clusterkit_secret__`, also to the `exc_info` of a crash.

**Members of a class.** `handlers.py` has `@call`, `@cast`, `later` and the names that a
handler cannot have, and checks the number of its arguments. `stream_handlers.py` has
`@stream`, and `feeds.py` `@feed` and `publish`. `callables.py` words the errors for a
handler that yields, is static or lacks `async`. `handler_errors.py` words those for a
call of an unknown handler, or of one with another decorator. `handler_types.py` serves
type checkers. `logs.py` is `Log`: it bounds a read, refuses a renamed log, and has the
highest `version`, also of a state. `limits.py` is `Limit`, with the range of its numbers.

**Callers.** `ref.py` has the signatures and defaults of `call`, `cast`, `post`, `read`
and the other methods of a reference, and `proxy.py` turns handlers into methods.
`call_options.py` refuses their wrong use: a cast to a durable entity, a post to any other
actor, or `result` in a turn or of a private task. The length of an idempotency key is in
`wire/durable_call.py`; those of names, keys and `who` are in `clusterkit/names.py`.

Callers get a stream (`stream.py`, with the limit of `collect`), a feed's updates
(`subscription.py`, which checks `since` and `who`), a page of `find` (`page.py`), or
counters (`statistics.py`). `middleware.py` has the base class and `Message`, and
`metadata.py` the bounds of a message's metadata.

**For the runtime.** `runner.py` calls a method on its loop, and `turn.py` knows the
current turn. `time_limits.py` enforces and words `time_limit`, and finds the
application's line for the field `at` of a log line.
"""
