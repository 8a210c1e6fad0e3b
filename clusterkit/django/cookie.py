"""Derives the cluster's cookie from Django's `SECRET_KEY`."""

from __future__ import annotations

from django.conf import settings
from django.utils.crypto import salted_hmac

from clusterkit.errors import ConfigError


def derived_cookies() -> str:
    """Return the text of a cookie file.

    In the deploy that rotates the key, the old hosts know only the previous one. Django
    has that first among the fallbacks, so a new host dials with it, and accepts both.

    Raises:
        ConfigError: The key is that of `startproject`, and `DEBUG` is off.
    """
    if not _is_usable(settings.SECRET_KEY):
        raise ConfigError(
            "SECRET_KEY begins with 'django-insecure-', so it may have been published, and "
            "cannot protect a host; replace it, or set CLUSTERKIT_COOKIE"
        )
    current = _cookie_of(settings.SECRET_KEY)
    for previous in filter(_is_usable, settings.SECRET_KEY_FALLBACKS[:1]):
        if previous != settings.SECRET_KEY:
            return f"# step 1 of 3\n{_cookie_of(previous)}\n{current}"
    return current


def _is_usable(key: str | bytes) -> bool:
    return settings.DEBUG or "django-insecure-" not in str(key)


def _cookie_of(key: str | bytes) -> str:
    return salted_hmac("clusterkit", "cookie", key, algorithm="sha256").hexdigest()
