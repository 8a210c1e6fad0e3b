"""Programs that a machine may lack. Their tests are skipped then, but fail in CI."""

import os
import shutil

import pytest


def missing(program, package):
    end = pytest.fail if os.environ.get("CI") else pytest.skip
    end(f"{program} is not installed: apt-get install {package}")


def needed(program):
    """Return the path of a program whose package has the same name."""
    return shutil.which(program) or missing(program, program)
