"""`StreamError` and its subclasses: a stream has broken off."""

from clusterkit.errors.call_errors import CallError


class StreamError(CallError):
    """A stream broke off; the subclass or the message says why.

    A handler need not catch it: the stream is closed, and the actor keeps running.
    """

    code = "stream"


class StreamTimeout(StreamError, TimeoutError):
    """A stream made no progress within its timeout: one end waited for the other.

    Allow more time with `ref.within(seconds)` or `stream_timeout`, where `math.inf` means
    no limit. Or make the other end send, read or return sooner.
    """

    code = "stream_timeout"
    exit_status = 5


class StreamClosed(StreamError):
    """The other end reads no more: its handler has returned, or it has left the stream.

    `result()` gives what the handler returned.
    """

    code = "stream_closed"


class StreamTooLong(StreamError):
    """A stream exceeds the limit of `collect`; raise it, or read message by message."""

    code = "stream_too_long"


class StreamOverrun(StreamError):
    """The other end sent more than flow control allows, which no clusterkit node does."""

    code = "stream_overrun"


class BadMessage(StreamError):
    """One message of a stream cannot be decoded; the messages after it still arrive.

    The message's class is not registered on this node, has other fields here, or refuses
    the values. The text of the error says which.
    """

    code = "bad_message"
