"""The ways in which a login proxy uses the header `Authorization`."""

from base64 import b64encode

from starlette.responses import RedirectResponse, Response

LOGIN = "alice:password"


class LoginProxy:
    """Stands before an application, and takes the prefix `/behind` off each path.

    `basic` asks the browser for a password. `sets` puts a token of its own into the
    header, and `strips` removes the header.
    """

    def __init__(self, application, way):
        self.has_session = True
        self._application, self._way = application, way

    async def __call__(self, scope, receive, send):
        if scope["type"] != "http":
            await self._application(scope, receive, send)
            return
        scope = scope | {"path": scope["path"].removeprefix("/behind")}
        given = [value for name, value in scope["headers"] if name == b"authorization"]
        token, answer = b"Bearer id-token", self._application
        if not self.has_session:
            answer = RedirectResponse("/login")
        elif self._way == "basic" and given != [b"Basic " + b64encode(LOGIN.encode())]:
            answer = Response(None, 401, {"www-authenticate": 'Basic realm="all"'})
        ways = {"basic": given, "sets": [token], "strips": []}
        scope["headers"] = [
            *(header for header in scope["headers"] if header[0] != b"authorization"),
            *((b"authorization", value) for value in ways[self._way]),
        ]
        await answer(scope, receive, send)
