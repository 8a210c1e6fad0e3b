"""What users write and hold: `GenServer`, `Entity`, handlers, references, streams.

**Classes.** `server.py` is `GenServer`, with the defaults of `mailbox`, `restart` and
`intensity`. `entity.py` adds keys and `remind`, `durable.py` the stored state, and
`supervisor.py` children. `class_options.py` checks their class attributes, and
`class_keywords.py` the keywords of the class statement. `secrecy.py` says which messages
are secret.

**Members of a class.** `handlers.py` has `@call` and `@cast`, `stream_handlers.py`
`@stream`, and `feeds.py` `@feed`. `callables.py` refuses functions that cannot be
handlers. `handler_errors.py` words the error for an unknown one, and `handler_types.py`
serves type checkers. `logs.py` is `Log`, with the most entries of a read. `limits.py` is
`Limit`, with the range of its numbers.

**Callers.** `ref.py` has `call`, `cast`, `post` and the other methods of a reference, and
`proxy.py` turns handlers into methods. `call_options.py` checks timeouts and idempotency
keys. Callers get a stream (`stream.py`), a feed's updates (`subscription.py`), a page of
`find` (`page.py`), or counters (`statistics.py`). `middleware.py` has the base class, and
`metadata.py` the bounds of a message's metadata.

**For the runtime.** `runner.py` calls a method on its loop, and `turn.py` knows the
current turn. `time_limits.py` finds the line at which code waits, and limits that wait.
"""
