"""What test files share is in helpers, so that each can be changed or moved alone."""

import re
from pathlib import Path

TESTS = Path(__file__).parents[1]
IMPORT = re.compile(r"^ *(?:from [\w.]+ )?import (?:\([^)]*|.*)", re.MULTILINE)


def imported_test_files(text):
    return set(re.findall(r"\btest_\w+", " ".join(IMPORT.findall(text))))


def test_each_form_of_an_import_is_found():
    text = "from .test_a import x\nfrom . import (\n test_b,\n)\n  import tests.test_c"
    assert imported_test_files(text) == {"test_a", "test_b", "test_c"}


def test_no_file_imports_a_test_file():
    """A file may name itself, in a program that it gives to another process."""
    found = {
        f"{file.relative_to(TESTS)}: {name}"
        for file in TESTS.rglob("*.py")
        for name in imported_test_files(file.read_text("utf-8")) - {file.stem}
    }
    assert found == set()
