"""Settings from environment variables.

A variable that begins with `CLUSTERKIT_` and is not known is an error: a misspelt name
would otherwise leave the default in force. Some known variables are not settings, such
as those with secrets. Kubernetes sets variables for a Service called `clusterkit`;
these are ignored.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from clusterkit.cluster.cookies.lookup import COOKIE_VARIABLE
from clusterkit.settings.suggestions import shown, unknown
from clusterkit.settings.table import FILE_VARIABLE, PREFIX, VARIABLES
from clusterkit.settings.value_type import PATH
from clusterkit.text.quotes import unquoted

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from clusterkit.settings.table import Row

AUTH_VARIABLE: Final = f"{PREFIX}MASTER_LIST_AUTH"
"""The variable that holds the `Authorization` header for the master list. It has no
row in the table of settings, so that nothing shows it."""

OPERATOR_VARIABLE: Final = f"{PREFIX}OPERATOR_SECRET"
"""The variable that holds the operators' secret for HTTP. It has no row, either."""

NO_SETTINGS: Final = frozenset(
    {COOKIE_VARIABLE, AUTH_VARIABLE, OPERATOR_VARIABLE, FILE_VARIABLE}
)
"""Variables of a node that are not settings: secrets, and the name of the file."""

TEST_PREFIX: Final = f"{PREFIX}TEST_"
"""Begins the variables of clusterkit's own tests, which settings ignore."""

EARLIER_TEST_VARIABLES: Final = re.compile(
    rf"{PREFIX}(CHAOS|CROWD|FRAMEWORKS|FUZZ|GUIDES|LONG|RULES|SCHEDULES|SEEDS"
    r"|STORE_FAULTS|YARDSTICKS)"
)
"""The names that were released without `TEST_PREFIX`. Add none."""

_LINKS: Final = re.compile(
    rf"{PREFIX}(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_\w+)?)"
)
_LINK: Final = re.compile(r"(tcp|udp|sctp)://.*")


def variables(
    environ: Mapping[str, str], wrong: list[str]
) -> Iterator[tuple[Row, str]]:
    """Yield the settings that environment variables give, with their text.

    Empty variables are ignored, and so are white space and quotes around a value. Those
    around a path stay, because `typed_path` needs it as it is written.

    Args:
        environ: The environment.
        wrong: A line is appended for each unknown variable.
    """
    for name in sorted(environ):
        text = unquoted(environ[name]) if name.startswith(PREFIX) else ""
        if not text or is_link(name, text):
            continue
        if name in VARIABLES:
            row = VARIABLES[name]
            yield row, environ[name] if row.kind is PATH else text
        elif name not in NO_SETTINGS and not _of_tests(name, text):
            near = unknown(name, VARIABLES)
            wrong.append(f"unknown variable {shown(name)}{near}")


def is_link(name: str, text: str) -> bool:
    """Whether Kubernetes has set a variable, for a Service called `clusterkit`.

    One of them is `CLUSTERKIT_PORT`, with a value like `tcp://10.0.0.1:7022`.
    """
    if _LINKS.fullmatch(name):
        return True
    return name.endswith("_PORT") and bool(_LINK.fullmatch(text))


def _of_tests(name: str, text: str) -> bool:
    """Whether a variable is one for clusterkit's own tests.

    `CLUSTERKIT_SEEDS` is only if it is a number: addresses are meant for a node.
    """
    if name == f"{PREFIX}SEEDS":
        return text.isdigit()
    return name.startswith(TEST_PREFIX) or bool(EARLIER_TEST_VARIABLES.fullmatch(name))
