"""The pins follow pyproject.toml, CI follows the README, and the hooks follow bin/test."""

import re
import subprocess
import tomllib
from itertools import chain
from pathlib import Path

import pytest
import yaml
from hypothesis.internal.conjecture import providers
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.conftest import PROFILE

TOP = Path(__file__).parents[2]


def pins():
    lines = (TOP / ".ci/constraints.txt").read_text().splitlines()
    return [line for line in lines if not line.startswith("#")]


def declared():
    project = tomllib.loads((TOP / "pyproject.toml").read_text())
    wheel = project["tool"]["hatch"]["build"]["targets"]["wheel"]
    lines = chain(
        project["project"]["dependencies"],
        *project["project"]["optional-dependencies"].values(),
        project["build-system"]["requires"],
        wheel["hooks"]["mypyc"]["dependencies"],
    )
    return [line for line in lines if not line.startswith("clusterkit[")]


def on_python(version, lines):
    """Yield the name and the versions of each requirement that applies to a Python."""
    python = {"python_version": version, "python_full_version": f"{version}.0"}
    for each in map(Requirement, lines):
        if each.marker is None or each.marker.evaluate(python):
            yield canonicalize_name(each.name), each.specifier


@pytest.mark.parametrize("python", ["3.11", "3.12", "3.13", "3.14", "3.15"])
def test_each_dependency_has_a_pin_that_it_allows(python):
    pinned = {name: str(only).lstrip("=") for name, only in on_python(python, pins())}
    unmet = [
        name
        for name, allowed in on_python(python, declared())
        if name not in pinned or pinned[name] not in allowed
    ]
    assert unmet == [], "run: bin/pin"


def test_a_pin_is_a_name_and_a_version_without_an_address():
    pin = re.compile(r"[\w-]+==[\w.]+( ; [^/@]+)?")
    assert [line for line in pins() if not pin.fullmatch(line)] == []


def test_ci_runs_the_first_commands_of_the_readme():
    commands = (TOP / "README.md").read_text().split("```sh\n")[1].split("```")[0]
    script = (TOP / ".ci/test-readme").read_text()
    run = re.findall(r"\bin_a_copy \w+ (bin/.*?)(?: --randomly-seed=0| &)\n", script)
    assert sorted(run) == sorted(commands.splitlines())
    assert " bash .ci/test-readme " in (TOP / ".ci/run").read_text()


@pytest.mark.parametrize("start", ["part", "beside"])
def test_a_part_that_fails_ends_ci_after_those_beside_it(start, tmp_path):
    script = f"""
        set -euo pipefail; work=$1; . .ci/_parts
        part first true; finish
        {start} "a bad one" bash -c 'exit 3'; beside good echo "it has run"; part last true
        finish; echo "too far"
    """
    command = ["bash", "-c", script, "ci", tmp_path]
    run = subprocess.run(command, cwd=TOP, capture_output=True, text=True, check=False)
    assert run.returncode == 3
    assert run.stdout.startswith("FAILED: a bad one\nit has run\n")
    assert "too far" not in run.stdout


@pytest.mark.skipif(PROFILE != "house", reason="other profiles draw new examples")
def test_the_examples_of_hypothesis_do_not_depend_on_imported_modules():
    assert len(providers._get_local_constants()) == 0


def test_a_commit_and_a_test_run_have_every_check():
    checks = re.findall(r"(\w+)\) check ", (TOP / "bin/check").read_text())
    tested = re.findall(r"bin/check ([\w ]+)", (TOP / "bin/test").read_text())
    (local,) = yaml.safe_load((TOP / ".ci/pre-commit.yaml").read_text())["repos"]
    assert " ".join(tested).split() == checks
    assert [hook["entry"] for hook in local["hooks"]] == [
        f"bin/check {name}" for name in checks
    ]
