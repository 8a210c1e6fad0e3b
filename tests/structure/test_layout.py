"""What docs say about folders and files agrees with the tree, and none is too large."""

import ast
import re
import tomllib
from collections import Counter
from pathlib import Path

import pytest

from tests.fronts.kinds.plugin import IN_EVERY_RUN, IN_THE_LONG_RUN
from tests.selection import ESSENTIAL

TOP = Path(__file__).parents[2]
PACKAGE = TOP / "clusterkit"


def picture():
    """Return the names in architecture.md's list: the top ones, and each folder's."""
    page = (TOP / "docs/internals/architecture.md").read_text()
    parts = {"clusterkit": []}
    for line in re.search(r"```\nclusterkit/\n(.*?)```", page, re.DOTALL)[
        1
    ].splitlines():
        first, *rest = line.split()
        if line.startswith("    "):
            folder = "clusterkit"
            for _ in range(line.index(first) // 2 - 1):
                folder += f".{parts[folder][-1]}"
            parts.setdefault(folder, []).append(first.rstrip("/"))
        elif first.endswith("/"):
            parts["clusterkit"].append(first.rstrip("/"))
        else:
            parts["clusterkit"] += [first, *rest]
    return parts


def layers():
    """Return the layers of each container's contract, as lists of names from the top."""
    project = tomllib.loads((TOP / "pyproject.toml").read_text())
    return {
        contract["containers"][0]: [re.findall(r"\w+", n) for n in contract["layers"]]
        for contract in project["tool"]["importlinter"]["contracts"]
        if contract["type"] == "layers"
    }


@pytest.mark.parametrize("container", layers())
def test_the_list_of_layers_has_the_order_of_the_contract(container):
    depth = {name: n for n, layer in enumerate(layers()[container]) for name in layer}
    listed = picture()[container]
    assert listed == sorted(listed, key=depth.__getitem__)


def test_the_list_of_layers_has_every_folder_and_top_module():
    listed = {
        f"{container}.{name}"
        for container, names in picture().items()
        for name in names
    }
    found = [
        *(file.parent for file in PACKAGE.glob("*/**/__init__.py")),
        *(file.with_suffix("") for file in PACKAGE.glob("[!_]*.py")),
    ]
    assert listed == {".".join(path.relative_to(TOP).parts) for path in found}


@pytest.mark.parametrize("feature", ["logs", "tasks", "limits"])
def test_the_table_of_features_has_each_module_of_that_name(feature):
    page = (TOP / "docs/internals/architecture.md").read_text()
    [row] = re.findall(rf"^\| {feature} \|.*", page, re.MULTILINE)
    modules = [
        *PACKAGE.rglob(f"{feature}.py"),
        *PACKAGE.rglob(f"{feature}/__init__.py"),
        *([PACKAGE / "sagas/__init__.py"] if feature == "tasks" else []),
    ]
    assert set(re.findall("`(.*?)`", row)) == {
        str(file.relative_to(PACKAGE)).removesuffix("__init__.py") for file in modules
    }


def test_the_table_of_tests_has_every_folder():
    page = (TOP / "docs/internals/change-clusterkit.md").read_text()
    cells = " ".join(re.findall(r"^\| (`tests/.*?) \|", page, re.MULTILINE))
    folders = {file.relative_to(TOP).parts[1] for file in TOP.glob("tests/*/**/*.py")}
    assert set(re.findall(r"`tests/(\w+)`", cells)) == folders


def test_each_file_that_the_run_treats_apart_exists():
    listed = [f"tests/{file}" for file in IN_EVERY_RUN + IN_THE_LONG_RUN]
    listed += ESSENTIAL
    assert [file for file in listed if not any(TOP.glob(file))] == []


def test_every_file_that_a_text_names_with_its_folder_exists():
    modules = [*PACKAGE.rglob("*.py")]
    files = "".join(f"{file}\n" for file in (*modules, *TOP.glob("tests/**/*.py")))
    folders = "|".join({"clusterkit", "tests", *(m.parent.name for m in modules)})
    missing = {
        f"{text.relative_to(TOP)}: {name}"
        for text in (TOP / "README.md", *TOP.glob("docs/**/*.md"), *modules)
        for name in re.findall(rf"`((?:{folders})/[\w/]+\.py)`", text.read_text())
        if f"/{name}\n" not in files
    }
    assert missing == set()


def named_paths():
    """Yield each package's folder, and the files and folders that its docstring names."""
    for file in PACKAGE.rglob("__init__.py"):
        text = ast.get_docstring(ast.parse(file.read_text()))
        names = set(re.findall(r"`(\w[\w/]*(?:\.py|/))`", text))
        yield file.parent, names - {"manage.py"}  # that is in the user's Django project


def test_each_path_in_the_docstring_of_a_package_exists():
    def exists(folder, name):
        bases = (folder, folder.parent, PACKAGE, TOP) if "/" in name else (folder,)
        return any((base / name).exists() for base in bases)

    missing = [
        f"{folder.relative_to(TOP)}: {name}"
        for folder, names in named_paths()
        for name in names
        if not exists(folder, name)
    ]
    assert missing == []


def test_no_module_has_over_750_lines():
    lines = {
        str(file.relative_to(TOP)): file.read_bytes().count(b"\n")
        for file in PACKAGE.rglob("*.py")
    }
    assert {name: n for name, n in lines.items() if n > 750} == {}, "split it by job"


def test_no_folder_has_over_35_modules():
    modules = Counter(str(f.parent.relative_to(TOP)) for f in PACKAGE.rglob("*.py"))
    crowded = {name: n for name, n in modules.items() if n > 35}
    assert crowded == {}, "give it subpackages by job"
