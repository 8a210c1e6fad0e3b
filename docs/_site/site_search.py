"""Search: the words that people come with, and the sections that answer them.

Sphinx ranks names of the API and titles above text, and all text alike. An index
entry ranks above both, so each word here becomes one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from sphinx import addnodes
from sphinx.util import logging

if TYPE_CHECKING:
    from docutils.nodes import document
    from sphinx.application import Sphinx
    from sphinx.environment import BuildEnvironment

SECTIONS: Final = {
    "guide/change-your-code#raise-the-version": ["migrations"],
    "guide/durable-entities#serve-it": ["idempotency keys"],
    "guide/posts-and-reminders#reminders": ["cron"],
    "guide/sagas#sagas": ["sagas", "workflows", "compensation"],
    "guide/sagas#wait-for-a-webhook-or-a-person": ["webhooks", "approvals"],
    "guide/sagas#when-something-fails": ["retry", "retries", "backoff"],
    "how-to/find-entities#a-page-of-open-orders": ["pagination", "paginate"],
    "how-to/from-celery#from-celery-in-django": ["task queues", "Django", "Celery"],
    "how-to/only-one-at-a-time#run-a-job-on-one-node": ["cron"],
    "how-to/repair-an-entity#erase-the-customer": ["GDPR", "erasure"],
    "how-to/sqlalchemy-and-django#from-your-transaction-to-an-entity": [
        "outbox",
        "transactional outbox",
    ],
    "how-to/store#migrations": ["Alembic", "migrations"],
    "how-to/webhooks#deliver-webhooks-from-a-queue": ["webhooks", "job queues"],
    "how-to/webhooks#urgent-events": ["priority", "priorities"],
}
"""The words for sections of the guide and the recipes. A query finds a word if it is at
least half of that word, so a plural also stands for its singular."""

log = logging.getLogger(__name__)


def anchors(env: BuildEnvironment, docname: str) -> dict[str, str]:
    """Return the anchors of a page's sections, by their names in `SECTIONS`."""
    page = docname.removeprefix("docs/")
    headings = env.metadata.get(docname, {}).get("myst_slugs", {})
    return {f"{page}#{slug}": anchor for slug, (_, anchor, _) in headings.items()}


def check_sections(_: Sphinx, env: BuildEnvironment) -> None:
    """Warn of each section that no page has."""
    known = {section for page in env.found_docs for section in anchors(env, page)}
    for section in sorted(SECTIONS.keys() - known):
        log.warning("the search leads to %s, which does not exist", section)


def add_entries(app: Sphinx, doctree: document, docname: str) -> None:
    """Give a page the index entries of its sections."""
    entries = [
        ("single", word, anchor, "main", None)
        for section, anchor in anchors(app.env, docname).items()
        for word in SECTIONS.get(section, ())
    ]
    if entries:
        doctree.append(addnodes.index(entries=entries))


def setup(app: Sphinx) -> dict[str, Any]:
    """Register the extension."""
    app.connect("env-check-consistency", check_sections)
    app.connect("doctree-resolved", add_entries)
    return {"parallel_read_safe": True}
