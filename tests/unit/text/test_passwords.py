"""One rule hides the passwords in `show`, logs and errors."""

from __future__ import annotations

import json
import logging
import random

import pytest

from clusterkit import DurableEntity
from clusterkit.actors.display.stored import masked_urls, unmasked
from clusterkit.actors.display.values import shown
from clusterkit.cli.errors import UsageError
from clusterkit.cli.output.printer import Failure
from clusterkit.cli.run.log_lines import LineFormatter
from clusterkit.errors import ConfigError, Rejected
from clusterkit.json_logs import JsonFormatter
from clusterkit.runtime.faults import to_fault, traceback_of
from clusterkit.structured_logging import log
from clusterkit.text.passwords import HIDDEN, safe_head, without_passwords

FORMS = [
    ("postgresql://me:", "sesame", "@db/shop"),
    ("postgresql+asyncpg://me@srv:", "se/s?a#m:e@1", "@db:5432/shop"),
    ("postgresql://me:", "123/sesame", "@db/shop"),
    ("postgresql://me:", "open sesame", "@db/shop failed"),
    ("postgresql://me:", "sesame", ""),
    ("redis://:", "sesame", "@[::1]:6379"),
    ("https://me:", "1sesame", "@example.test/"),
    ("https://", "sesame", "@example.test/a.git"),
    (r"amqp:\/\/me:", "sesame", r"@mq\/"),
    ("postgresql://db/shop?user=me&password=", "se#s&ame", "&port=1"),
    ("postgresql://db:5432/shop?sslpassword=", "sesame", ""),
    ("https://example.test/?a=1&access_token=", "sesame", "&b=2"),
    ("https://example.test/?X-Amz-Signature=", "sesame", ""),
    ("host=db password=", r"open\ sesame;1", " user=me"),
    ("host=db password = ", r"'it\'s sesame'", " user=me"),
    ("PGPASSWORD=", "sesame", " psql"),
    ("Driver={x};Uid=me;Pwd=", "{a;}}sesame}", ";Server=db"),
    ("Server=db; Password=", "open sesame", ";User Id=me"),
    ("Password=", "open sesame", ";Server=db"),
    ("AccountName=a;AccountKey=", "sesame==", ";Suffix=b"),
    ("jdbc:postgresql://db:5432/shop?password=", "sesame", ""),
    ("jdbc:sqlserver://db:1433;user=me;password=", "sesame", ";encrypt=true"),
    ("jdbc:oracle:thin:me/", "ses@me", "@//db:1521/shop"),
    ("me:", "sesame", "@tcp(db:3306)/shop"),
    ("//me:", "sesame", "@db/shop"),
    ("mssql+pyodbc:///?odbc_connect=UID%3Dme%3BPWD%3D", "ses%26ame", "%3BSERVER%3Ddb"),
    ("UID%3Dme%3BPWD%3D", "%7Bses%3Bame%7D", "%3BSERVER%3Ddb"),
    ("https://example.test/?db=mysql%3A%2F%2Fme%3A", "ses%40me", "%40db%2Fshop&a=1"),
]


@pytest.mark.parametrize(("before", "secret", "after"), FORMS)
def test_only_the_password_is_hidden(before, secret, after):
    text, masked = before + secret + after, before + HIDDEN + after
    assert without_passwords(text) == without_passwords(masked) == masked
    assert shown({"db": text}) == masked_urls({"db": text}) == {"db": masked}


@pytest.mark.parametrize(
    "text",
    [
        "postgresql://me@db:5432/shop?user=me",
        "write postgresql://user:password@host/database, or http://host:port",
        "http://a:8080/users/@ann?mail=a@b and http://[::1]:80/@a",
        "postgresql://db:5432 is down for foo@bar:7000",
        "http://a:80, http://b:80.",
        "order/a:b@foo token=5 key=a password == b",
    ],
)
def test_text_without_a_password_stays(text):
    assert without_passwords(text) == text


def test_no_part_of_a_password_with_odd_characters_shows():
    rng = random.Random(0)
    for _ in range(1000):
        # With both, `a@b/ c` would be the end of the URL.
        letters = "a1:@?#&=;%'\"\\[]{}é" + rng.choice("/ ")
        odd = ["".join(rng.choices(letters, k=3)) for _ in "ab"]
        url = f"postgresql://me:XX{odd[0]}XX{odd[1]}XX@db/shop"
        assert "XX" not in without_passwords(url), url


def test_a_cut_does_not_uncover_a_password():
    assert safe_head("https://me:123456789@db/shop", 15) == "https://me:****…"


def test_logs_and_errors_follow_the_rule(caplog):
    text = "no route to host=db password=sesame"
    error = OSError(text)
    log(logging.getLogger("clusterkit.node"), logging.ERROR, "lost", error, why=text)
    logging.getLogger("shop").error("lost %s", text, exc_info=error)
    formatters = LineFormatter(), JsonFormatter()
    texts = [each.format(record) for each in formatters for record in caplog.records]
    texts += [json.dumps(caplog.records[0].fields), str(to_fault(error))]
    texts += [Failure.of(e).message for e in (UsageError(text), Rejected(text, 1))]
    for each in (*texts, traceback_of(error)):
        assert "sesame" not in each
        assert f"password={HIDDEN}" in each


@pytest.mark.parametrize("form", FORMS)
def test_an_edit_never_stores_a_mask(form):
    class Row(DurableEntity[dict[str, str]], kind="row"): ...

    stored = {"db": "".join(form), "rule": HIDDEN + "*"}
    edited = masked_urls(stored) | {"new": f"a {HIDDEN} b"}
    assert unmasked(Row, edited, stored) == stored | {"new": f"a {HIDDEN} b"}
    with pytest.raises(ConfigError, match="has the mask"):
        unmasked(Row, {"db": edited["db"] + " x"}, stored)
