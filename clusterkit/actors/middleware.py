"""`Middleware`: code around the calls, casts and streams of a node, and what it sees.

`runtime.middleware` runs it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar, Literal

from clusterkit.frozen import frozen

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from clusterkit.actors.server import GenServer
    from clusterkit.client.client import ClusterClient
    from clusterkit.node.node import ClusterNode


@frozen
class Message:
    """A call, a cast, the opening of a stream or a watch, as middleware sees it.

    Attributes:
        kind: `call`, `cast` or `stream`; or `watch`, when a process asks for a feed. A watch
            has no arguments, and its `yield` does not wait for the snapshot.
        actor: The actor's name; `kind/key` for an entity. A call to a pool leaves as `kind/`,
            and comes in with the name of its worker, such as `kind/1`.
        event: The name of the handler or feed, as the sender gave it.
        args: The arguments. Do not change them.
        kwargs: The keyword arguments, likewise.
        metadata: Text that travels with the message; change it before the `yield`. It
            may have 32 entries, and 8,192 characters in all.
        node: The name of this node or client.
        peer: The name of the other end: the sender, or the actor's node.
        role: What the other end is: a `member`, which may be this node, a `client`, or
            a `tool` such as `cluster-cli`.
        type: The class of the actor; None for an outgoing message.
        is_known: Whether that class has this handler or feed.
        waited: For an incoming message that has metadata, the seconds that it has spent in
            the mailbox. None for any other message.
    """

    kind: Literal["call", "cast", "stream", "watch"]
    actor: str
    event: str
    args: Sequence[Any]
    kwargs: Mapping[str, Any]
    metadata: dict[str, str]
    node: str
    peer: str
    role: Literal["member", "client", "tool"] = "member"
    type: type[GenServer] | None = None
    is_known: bool = False
    waited: float | None = None

    def __repr__(self) -> str:
        return f"<Message {self.kind} {self.actor} {self.event} peer={self.peer}>"


class Middleware:
    """Code around the messages of a node: `create_cluster(middleware=[Timing()])`.

        class Timing(Middleware):
            def incoming(self, message: Message) -> Iterator[None]:
                began = time.perf_counter()
                try:
                    yield
                finally:
                    print(message.event, time.perf_counter() - began)

    Write `incoming`, `outgoing` or both. Each is a plain `def` that yields once, and the
    message is handled or sent during the `yield`. A method that only acts beforehand need
    not yield. If the message fails, its error is raised at the `yield`; catching the error
    there does not suppress it. An error that the middleware itself raises after the `yield`
    is logged.

    The first middleware in the list is the outermost. Middleware sees neither timers nor
    the messages of the node's own actors, whose names begin with `_`.

    **Pass context along.** This middleware carries the id of a request from node to node.
    A handler can also read the metadata as `self.caller.metadata`.

        request_id = ContextVar("request_id", default="")

        class RequestIds(Middleware):
            def outgoing(self, message: Message) -> None:
                message.metadata["request-id"] = request_id.get()

            def incoming(self, message: Message) -> Iterator[None]:
                token = request_id.set(message.metadata.get("request-id", ""))
                try:
                    yield  # the handler runs
                finally:
                    request_id.reset(token)

    **Refuse messages.** If `incoming` raises `Rejected`, the caller gets that error. A
    refused cast is dropped, and a refused post is set aside.

        class Guard(Middleware):
            def incoming(self, message: Message) -> None:
                is_change = message.event in {"call", "cast", "remove"}
                if message.actor == "command" and is_change:
                    raise Rejected("tools may not do that here")
                if message.actor == "payments" and message.role != "member":
                    raise Rejected(f"{message.peer} may not use payments")

    The commands of `cluster-cli` are calls to a built-in actor named `command`. If an
    operator types `call payments refund`, that actor forwards it, and `payments` sees a
    call from a member. So guard `command` on every node. A guard catches mistakes, but it
    does not stop an attacker, because anyone with the cookie can choose any name and
    role.

    **Entities.** An entity is loaded and started before `incoming` sees its first message.
    `incoming` also sees the internal calls `_locate`, before a stream, and `_remind`, for a
    reminder. `_locate` may also be a cast, which starts a moved entity. Do not refuse them.

    **Durable entities.** `incoming` sees each try of a call, even a try that is answered
    from a stored result. Its `yield` ends with the handler, and the commit may still fail
    afterwards. Metrics, spans and `cluster-cli trace` wait for the commit, and show that
    failure as `NotSaved`. While the result of a public task is stored, `incoming` also sees
    a new post to that task before the post is stored; see `ActorRef.result`.

    **Feeds.** The request for a feed is called a **watch**. `incoming` sees a watch before
    the entity is woken, and its `yield` does not wait for the snapshot. One watch serves
    all subscriptions of a process, so `outgoing` has the context variables of none of them.

    **Requests of operators.** `incoming` sees `show`, `entity`, `find`, `keys` and the page
    of a kind in `/ui` as calls without arguments. They run no handler, and start no entity.
    `event` is `inspect:` and the action, as in `inspect:show`. `peer`, `role` and
    `metadata` belong to the tool or client that has asked, not to the node that relays the
    request. For one request, `incoming` runs once for each name in the list below, with
    that name as `actor`. The examples use the name `payments`:

    - For an actor, on its node: `payments`.
    - For an entity, on the host where it runs, or else on its owner: `payments`, then
      `payments/ann`.
    - For a kind, on one of its hosts: `payments`, `payments/`, and then `payments/ann`
      for each key of a page. If no living member hosts the kind, the connected node takes
      the request, with `Entity` as its `type`.

    `ActorRef.read` is such a request for an entity, with the event `inspect:read_log`. Any
    host of the kind may take it. So is `ActorRef.result`, whose event names the task, as in
    `inspect:result:send`.

    If middleware refuses any of these names, the whole request is refused. Only
    `entity export`, `import`, `check` and `rewrite` report a refused key and go on.
    One of the names is the target of the request, such as `payments/ann` in
    `show payments/ann`. For the target, the `yield` lasts until the answer is ready. For
    the other names the `yield` ends at once, and sampled middleware and tracing do not see
    those names.

    Before all that, the node to which the tool is connected sees `show`, `entity`,
    `reminders drop`, `jobs run`, `jobs reset`, and `start`, `stop`, `restart`, `pause` and
    `resume` as the event `call` of the actor `command`. No other node sees the last five as a
    tool's request. A guard that refuses this event refuses them for every actor. To allow
    them, check whether `kwargs["event"]` begins with `inspect:`. `kwargs["target"]` is the
    name, with a slash after a kind. `/ui` skips this step; its requests have the `peer`
    `/ui` and the `role` `tool`.

    Class attributes:
        sampled: Whether `incoming` may skip messages of a handler that gets hundreds a
            second, so that the middleware costs next to nothing. `unseen` is then told how
            many were skipped. For each handler, `incoming` still sees about 200 messages a
            second, and a sample of the rest. A message that fails is never skipped, but
            `incoming` may see it only after its handler has run. Middleware that refuses
            messages must not be sampled.
    """

    sampled: ClassVar[bool] = False

    def attach(self, node: ClusterNode | ClusterClient) -> None:
        """Take note of the `node` or client, before its first message."""

    def outgoing(self, message: Message) -> Iterator[None] | None:
        """Run around a `message` that this node sends, with the sender's context.

        The `yield` lasts until a call is answered, a cast is queued, or the block of a
        stream ends. If this method raises before the `yield`, the sender gets the error and
        nothing is sent. A call that follows an entity to another node, or that a pool passes
        on, is seen once for each try.

        If a caller on asyncio or in a thread is cancelled, the `yield` of its call may
        raise a `ClusterError` in place of `trio.Cancelled`. The `yield` of that caller's
        stream may raise nothing at all.
        """
        return None

    def incoming(self, message: Message) -> Iterator[None] | None:
        """Run around the handler of a `message`, in the handler's task.

        Raise `Rejected` before the `yield` to refuse the message. Any other error is a
        crash: it is logged, and the caller gets a `RemoteFault` with the `type`
        `MiddlewareFailed`. The handler does not run, and the actor keeps running.

        It also sees a message that has no handler or the wrong arguments, before the
        actor refuses it.
        """
        return None

    def unseen(self, message: Message, n: int) -> None:
        """Count `n` messages that a sampled middleware has missed after this `message`.

        Those messages were for the same class and event as `message`, and none has failed.
        """
