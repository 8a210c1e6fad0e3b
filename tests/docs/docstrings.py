"""The examples in docstrings, as text."""

import inspect
import re
from textwrap import dedent

CODE = re.compile(r"(?<=\n\n)(?: {4}.*\n|\n(?= {4}))+")
SECTION = re.compile(
    r"^(Args|Attributes|Class attributes|Returns|Raises):$", re.MULTILINE
)


def example(owner, number=0):
    """Return an indented block of a docstring; fail if there is none."""
    text = owner if isinstance(owner, str) else inspect.cleandoc(owner.__doc__)
    blocks = CODE.findall(SECTION.split(text)[0] + "\n")
    assert len(blocks) > number, f"the docstring of {owner!r:.80} has lost an example"
    return dedent(blocks[number])
