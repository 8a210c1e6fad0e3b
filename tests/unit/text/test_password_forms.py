"""A password is hidden also in a URL without its scheme, and behind an escaped name."""

import pytest

from clusterkit.text.passwords import HIDDEN, has_mask, without_passwords


@pytest.mark.parametrize(
    ("before", "secret", "after"),
    [
        ("expected sql or check, not 'me:", "se/s@me", "@db:5432/shop'"),
        ("unknown option --stroe=me:", "1sesame", "@[::1]/shop"),
        ("me:", "2024-Sesame", "@db/shop"),
        ("me:", "sesame", "@db.example:5432"),
        ("no route (me:", "se@same", "@[::1]:5432)"),
        ("me:", "sesame", "@a:5432,b:5432?sslmode=require"),
        ("me:", "sesame", "@db?sslmode=require"),
        ("me:", "123456", "@db/shop"),
        ("cluster-cli run --store me:", "sesame", "@db --port 1"),
        ("CLUSTERKIT_STORE=me:", "1234", "@db"),
        ('create_cluster("a", store="me:', "sesame", '@db")'),
        ('{"store": "me:', "sesame", '@db:5432"}'),
        ("odbc:Uid=me;Pwd=", "se@sa/me", ";Server=db"),
        ("postgresql://db/shop?pass%77ord=", "sesame", "&port=1"),
        ("postgresql://db/shop?port=1&%70%61%73%73%77%6F%72%64=", "sesame", ""),
        ("https://example.test/?api%5Fkey=", "sesame", ""),
    ],
)
def test_only_the_password_is_hidden(before, secret, after):
    masked = before + HIDDEN + after
    assert without_passwords(before + secret + after) == masked
    assert without_passwords(masked) == masked
    assert has_mask(masked)


@pytest.mark.parametrize(
    "text",
    [
        "node:7022@10.0.0.1:7022/order has lost the store: node:7022@db",
        "mailto:ann@example.test sip:ann@example.test:5060 app:1@sha256:ab",
        "jdbc:postgresql://me@db/shop --store postgresql://me@db/shop",
        "localhost:8080/users/ann@example.test/orders",
        "file:/app/node_modules/@types/node",
        "http://localhost:80/users/ann@example.test?ids%5B%5D=1&a%20b=2",
    ],
)
def test_ordinary_text_stays(text):
    assert without_passwords(text) == text
