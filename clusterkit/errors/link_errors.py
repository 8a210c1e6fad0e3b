"""`LinkError` and its subclasses: a peer cannot be reached, or is refused."""

from clusterkit.errors.cluster_error import ClusterError


class LinkError(ClusterError):
    """The link to a peer cannot do what was asked."""

    code = "link"


class NodeDown(LinkError):
    """The node cannot be reached, or shut down before it answered.

    Attributes:
        outcome: `"not sent"` if the handler has certainly not run, `"unknown"` if the
            handler may have run.
    """

    code = "nodedown"
    exit_status = 3

    def __init__(self, message: str, outcome: str = "unknown") -> None:
        super().__init__(message)
        self.outcome = outcome


class NodeUnknown(LinkError):
    """The node's address is not known; `meet` it, or write name@host:port."""

    code = "nonode"
    exit_status = 3


class WrongCookie(LinkError):
    """The peer has another cookie; give both nodes the same one."""

    code = "cookie"
    exit_status = 4


class TlsRefused(LinkError):
    """One end has no TLS, or no certificate that the other end accepts.

    Configure TLS on both ends, with valid certificates that one CA has signed.
    """

    code = "tls"
    exit_status = 4


class WrongRing(LinkError):
    """The peer belongs to another ring; the message names it."""

    code = "wrong_ring"


class WrongNode(LinkError):
    """A node with another name answers at the address; the message names it."""

    code = "wrong_node"


class VersionRefused(LinkError):
    """The nodes have no common protocol version; the message names both ranges."""

    code = "version"


class ProtocolError(LinkError):
    """The peer violated the protocol; its connection was closed.

    Attributes:
        reason: Why the frame was refused: `seal`, `size`, `protocol`, ….
    """

    code = "protocol"

    def __init__(self, message: str, reason: str = "protocol") -> None:
        super().__init__(message)
        self.reason = reason
