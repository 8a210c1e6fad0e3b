"""HTTP requests of nodes: for a master list, and for gossip over HTTP.

The client is httpx, because it runs on trio: a request ends when it is cancelled,
however slowly the server answers. urllib3 would need a thread for each request, and
threads cannot be cancelled. Only this module knows httpx, so another client would be a
change to one file.

An untrusted server can do little harm. Answers are read up to a limit. Redirects are
not followed, since they would carry the secret to any host that the server names.
Cookies are not kept: a server could set many, and have them sent to other servers of
its domain.
"""

from __future__ import annotations

import os
import re
import ssl
from contextlib import asynccontextmanager
from functools import cache
from http.cookiejar import CookieJar, DefaultCookiePolicy
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.errors import ConfigError, not_installed
from clusterkit.frozen import frozen
from clusterkit.net.host_lookup import LookupFailed, host_lookups
from clusterkit.net.tls.credentials import describe
from clusterkit.stalls import fail_after_awake

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Mapping

WITHIN: Final = 10.0
"""Seconds that one request may take, from connecting to the end of the answer."""

MAX_BODY: Final = 1024 * 1024
"""Maximum size of an answer, in bytes; enough for more than ten thousand nodes."""


_HEADER = re.compile(r"[\x21-\x7e]([\x20-\x7e]*[\x21-\x7e])?")

NEXT_AFTER: Final = 1.0
"""Seconds after which the next address of a host is tried, if it has several."""


class RequestFailed(Exception):
    """There is no usable answer; the text says why.

    Attributes:
        retry_after: The header Retry-After of the answer; None without one.
    """

    def __init__(self, text: str, retry_after: str | None = None) -> None:
        super().__init__(text)
        self.retry_after = retry_after


@frozen
class ServerResponse:
    """The answer of a server."""

    status: int
    """The status code."""

    etag: str | None
    """The ETag, which identifies the version of the content; None without one."""

    body: bytes
    """The content."""

    retry_after: str | None = None
    """The header Retry-After: a number of seconds, or a date."""


class Http:
    """Sends requests to one URL.

    Args:
        client: An `httpx.AsyncClient`.
    """

    def __init__(self, client: Any, url: str) -> None:
        self._client = client
        self._url = url

    async def get(self) -> ServerResponse:
        """Send a GET request; return the answer.

        Raises:
            RequestFailed: The answer did not come in time, or is too long.
        """
        return await self._request("GET", {})

    async def put(self, body: bytes, condition: Mapping[str, str]) -> ServerResponse:
        """Replace the content with a PUT request, if a condition holds.

        Args:
            body: The new content, in JSON.
            condition: The header with the condition.

        Raises:
            RequestFailed: As for `get`; the content may have been replaced all the
                same.
        """
        headers = {"Content-Type": "application/json", **condition}
        return await self._request("PUT", headers, body)

    async def _request(
        self, method: str, headers: Mapping[str, str], body: bytes | None = None
    ) -> ServerResponse:
        return await send(
            self._client, method, self._url, headers, body, within=WITHIN, most=MAX_BODY
        )


async def send(
    client: Any,
    method: str,
    url: str,
    headers: Mapping[str, str],
    body: bytes | None,
    *,
    within: float,
    most: int,
) -> ServerResponse:
    """Send a request; return the answer.

    Args:
        client: As `open_client` returns it.
        method: The HTTP method.
        url: The URL.
        headers: Headers of this request.
        body: The content to send; None for none.
        within: Seconds that the request may take.
        most: Maximum size of the answer, in bytes.

    Raises:
        RequestFailed: The answer did not come in time, or is too long.
    """
    import httpx  # noqa: PLC0415 - an extra

    progress = _Progress()
    try:
        with fail_after_awake(within):
            request = client.build_request(
                method,
                url,
                headers=headers,
                content=body,
                extensions={"trace": progress.note},
            )
            request.stream = _body_stream_class()(body or b"")
            response = await progress.until(client.send(request, stream=True))
            try:
                content = await _read(response, most)
            finally:
                await response.aclose()
    except trio.TooSlowError as error:
        raise RequestFailed(f"{progress.missing} within {within:g} s") from error
    except httpx.ProxyError as error:
        raise RequestFailed(f"the proxy refused: {_reason(error)}") from error
    except (httpx.HTTPError, httpx.InvalidURL, OSError, ValueError) as error:
        raise RequestFailed(_reason(error)) from error
    head = response.headers
    return ServerResponse(
        response.status_code, head.get("etag"), content, head.get("retry-after")
    )


class _Progress:
    """What a request waits for, by the trace of httpcore.

    Attributes:
        missing: What did not happen if the request times out now.
    """

    def __init__(self) -> None:
        self.missing = "no answer"
        self._stream: Any = None

    async def until(self, answer: Awaitable[Any]) -> Any:
        """Await an answer; without one, close the connection that was opened for it.

        httpcore leaves it open if it is cancelled during the TLS handshake.
        """
        try:
            return await answer
        except BaseException:
            if self._stream is not None:
                with trio.CancelScope(shield=True):
                    await self._stream.aclose()
            raise

    async def note(self, event: str, info: Mapping[str, Any]) -> None:
        """Note an event, like `connection.connect_tcp.started`."""
        if event.endswith("connect_tcp.started"):
            where = f"{info['host']}:{info['port']}"  # the proxy's, if there is one
            self.missing = f"no connection to {where}"
        elif event.endswith("connect_tcp.complete"):
            self.missing = "no answer"
            self._stream = info["return_value"]
        elif event.endswith("start_tls.started"):
            self.missing = "no TLS handshake"
        elif event.endswith("start_tls.complete"):
            self.missing = "no answer"


def _reason(error: BaseException) -> str:
    """Return the text of the error that caused another one.

    httpx has no text for a failed TLS handshake, and none for a refused connection but
    that it failed.
    """
    text, cause = str(error), error
    while cause.__cause__ or cause.__context__:
        cause = cause.__cause__ or cause.__context__ or cause
        if isinstance(cause, ssl.SSLError):
            return f"TLS failed: {describe(cause)}"
        if isinstance(cause, ExceptionGroup):
            number = getattr(cause.exceptions[-1], "errno", None)
            return f"{text}: {os.strerror(number)}" if number else text
        text = text or str(cause)
    return text or type(error).__name__


@cache
def _body_stream_class() -> Any:
    """Return a subclass of `httpx.AsyncByteStream` that yields one `bytes` object.

    httpx's own class is an async generator. If a request is cancelled while its body is
    being sent, the generator is left before its end, and trio warns of that.
    """
    import httpx  # noqa: PLC0415 - an extra

    class BodyStream(httpx.AsyncByteStream):
        def __init__(self, body: bytes) -> None:
            self._parts = iter((body,))

        def __aiter__(self) -> BodyStream:
            return self

        async def __anext__(self) -> bytes:
            for part in self._parts:
                return part
            raise StopAsyncIteration

    return BodyStream


@asynccontextmanager
async def open_http(url: str, auth: str | None) -> AsyncIterator[Http]:
    """Yield an `Http` for a URL, for the length of the block.

    Args:
        url: The URL.
        auth: The value of the header `Authorization`; None for no such header.

    Raises:
        ConfigError: The value is not valid in a header, or httpx is not installed.
    """
    check_auth(auth)
    headers = {} if auth is None else {"Authorization": auth}
    async with open_client(headers, proxy=True) as client:
        yield Http(client, url)


def open_client(
    headers: Mapping[str, str] | None = None, *, proxy: bool = False
) -> Any:
    """Return an `httpx.AsyncClient` with the limits above; use it in `async with`.

    Args:
        headers: Headers of all its requests.
        proxy: Whether to use the proxy that the environment names (`HTTPS_PROXY`,
            `HTTP_PROXY`, `ALL_PROXY`, `NO_PROXY`). Nodes reach each other without one.
    """
    # A compressed answer could expand to a thousand times the limit.
    all_headers = {"Accept-Encoding": "identity", **(headers or {})}
    no_cookies = CookieJar(DefaultCookiePolicy(allowed_domains=[]))
    httpx, context = require_httpx(), _trusting_the_machine()
    return httpx.AsyncClient(
        headers=all_headers,
        timeout=None,  # `send` limits the whole request
        follow_redirects=False,
        cookies=no_cookies,
        trust_env=proxy,
        verify=context,
        transport=None if proxy else direct_transport(context),
    )


def _trusting_the_machine() -> ssl.SSLContext:
    """Return a context that trusts the CAs of this machine, as other programs do.

    OpenSSL also reads `SSL_CERT_FILE` and `SSL_CERT_DIR`. A machine without any CAs, as
    in a small container, gets those that come with httpx.
    """
    context = ssl.create_default_context()
    paths = ssl.get_default_verify_paths()
    if not paths.cafile and not (paths.capath and any(Path(paths.capath).iterdir())):
        import certifi  # noqa: PLC0415 - httpx needs it, too

        context.load_verify_locations(certifi.where())
    return context


def check_auth(auth: object) -> str | None:
    """Return the value for the header `Authorization` if it is valid in a header.

    Otherwise httpx would raise an error that quotes the secret, and errors are logged.

    Raises:
        ConfigError: It is not valid; the text does not quote it.
    """
    if auth is None:
        return None
    if isinstance(auth, str) and _HEADER.fullmatch(auth.strip()):
        return auth.strip()  # a secret from a file often ends with a line break
    raise ConfigError("auth is empty, or has characters that no header may have")


def require_httpx() -> Any:
    """Import httpx and return it.

    Raises:
        ConfigError: It is not installed.
    """
    try:
        import httpx  # noqa: PLC0415 - an extra
    except ImportError as error:
        raise not_installed("HTTP", "httpx") from error
    return httpx


async def _read(response: Any, most: int) -> bytes:
    if response.headers.get("content-encoding", "identity") != "identity":
        raise RequestFailed("the answer is compressed, which was not asked for")
    parts, size = [], 0
    too_long = RequestFailed(f"the answer is longer than {most} bytes")
    try:
        async for part in response.aiter_raw():
            # Parts that are buffered already arrive without a checkpoint, and a server
            # may send thousands of tiny ones. Shielded, because trio warns of an async
            # iterator that is left before its end.
            await trio.lowlevel.cancel_shielded_checkpoint()
            size += len(part)
            if size > most:
                # Closing makes the iterators end with an error, which is handled below.
                await response.aclose()
            else:
                parts.append(part)
    except Exception as error:  # each layer of httpx raises its own when closed
        if size > most:
            raise too_long from error
        raise
    if size > most:
        raise too_long
    return b"".join(parts)


def direct_transport(context: ssl.SSLContext) -> Any:
    """Return an `httpx.AsyncHTTPTransport` that looks up names by `host_lookups`, as links do.

    httpx looks a host up for each connection, as a part of the request. If the first name
    server is silent, that takes longer than a request between nodes may take.
    """
    import httpcore  # noqa: PLC0415 - comes with httpx, an extra
    import httpx  # noqa: PLC0415

    transport = httpx.AsyncHTTPTransport(verify=context, trust_env=False)
    # httpx has no argument for this.
    transport._pool = httpcore.AsyncConnectionPool(  # noqa: SLF001
        ssl_context=context,
        max_connections=100,
        max_keepalive_connections=20,
        keepalive_expiry=5.0,
        network_backend=_backend_class()(),
    )
    return transport


@cache
def _backend_class() -> Any:
    """Return a subclass of httpcore's class that opens connections on trio."""
    import httpcore  # noqa: PLC0415 - comes with httpx, an extra

    class Backend(httpcore.TrioBackend):
        async def connect_tcp(
            self,
            host: str,
            port: int,
            timeout: float | None = None,
            local_address: str | None = None,
            socket_options: Any = None,
        ) -> Any:
            options = (local_address, socket_options)
            try:
                *first, last = await host_lookups().addresses(host)
            except (LookupFailed, ValueError) as error:
                text = f"cannot resolve {host}: {error}"
                raise httpcore.ConnectError(text) from error
            connect = super().connect_tcp
            for address in first:
                try:
                    return await connect(address, port, NEXT_AFTER, *options)
                except (httpcore.ConnectError, httpcore.ConnectTimeout):
                    continue  # the error of the last address is raised
            return await connect(last, port, timeout, *options)

    return Backend
