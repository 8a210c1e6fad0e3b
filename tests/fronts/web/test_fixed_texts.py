"""The filter for passwords leaves the package's own remedies and messages whole."""

import ast
from pathlib import Path

import clusterkit
from clusterkit.text.passwords import without_passwords


def texts(node):
    """Yield each string but the docstrings, with a 1 for each value of an f-string."""
    match node:
        case ast.Expr(value=ast.Constant()):
            return
        case ast.Constant(value=str(text)):
            yield text
        case ast.JoinedStr(values=parts):
            yield "".join(p.value if type(p) is ast.Constant else "1" for p in parts)
    for child in ast.iter_child_nodes(node):
        yield from texts(child)


def test_no_text_of_the_package_is_masked():
    masked = [
        (path.name, text)
        for path in Path(clusterkit.__file__).parent.rglob("*.py")
        for text in texts(ast.parse(path.read_text("utf-8")))
        if without_passwords(text) != text
    ]
    assert masked == []
