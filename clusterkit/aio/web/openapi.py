"""Makes FastAPI's OpenAPI describe the body of our status 422, too.

FastAPI says that its `detail` is a list of errors. Ours is text, and may have a `code`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable


def extend_openapi(app: Any) -> None:
    """Extend the schema of an application, and of those that it has mounted."""
    if hasattr(app, "openapi_schema") and not isinstance(app.openapi, _Extended):
        app.openapi = _Extended(app.openapi)
    for route in getattr(app, "routes", ()):
        extend_openapi(getattr(route, "app", None))


class _Extended:
    """Takes the place of `FastAPI.openapi`, which FastAPI lets applications replace."""

    def __init__(self, openapi: Callable[[], dict[str, Any]]) -> None:
        self._openapi = openapi

    def __call__(self) -> dict[str, Any]:
        document = self._openapi()
        schemas = document.get("components", {}).get("schemas", {})
        fields = schemas.get("HTTPValidationError", {}).get("properties", {})
        if (detail := fields.get("detail", {})).get("type") == "array":
            fields["detail"] = {"anyOf": [detail, {"type": "string"}]}
            fields["code"] = {"title": "Code", "type": "string"}
        return document
