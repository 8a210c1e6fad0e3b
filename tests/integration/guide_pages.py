"""What the how-to pages tell a user to run, taken from the pages themselves."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

PAGES = Path(__file__).parents[2] / "docs/how-to"


def text_of(page):
    return (PAGES / page).read_text(encoding="utf-8")


def block(page, language, containing=""):
    """Return the first block of a page in a language that contains a text."""
    fence = re.compile(rf"^```{language}\n(.*?)^```$", re.DOTALL | re.MULTILINE)
    blocks = fence.findall(text_of(page))
    return next(block for block in blocks if containing in block)


def replaced(text, changes):
    """Replace each key by its value. A key that is missing is a mistake."""
    for old, new in changes.items():
        assert old in text, f"the page does not have {old!r}"
        text = text.replace(old, str(new))
    return text


def unit_command(changes):
    """Return the words of ExecStart in the systemd unit of deploy.md."""
    unit = block("deploy.md", "ini").replace("\\\n", " ")
    [line] = re.findall(r"^ExecStart=(.*)$", unit, re.MULTILINE)
    return shlex.split(replaced(line, changes))


def told(page, containing, changes=None):
    """Return the words after `cluster-cli` of a command in the text of a page."""
    commands = re.findall(r"\bcluster-cli ([^`]*)`", text_of(page))
    command = next(command for command in commands if containing in command)
    return replaced(command, changes or {}).split()


class Manifest:
    """The StatefulSet of kubernetes.md."""

    def __init__(self):
        self._text = block("kubernetes.md", "yaml")

    @property
    def command(self):
        [words] = re.findall(r"^ +command: \[(.*)\]$", self._text, re.MULTILINE)
        return words.split(", ")

    @property
    def probes(self):
        """The paths of the probes, by kind, and their port."""
        probe = r"^ +(\w+)Probe: \{httpGet: \{path: (\S+), port: (\d+)\}"
        return {
            kind: (path, int(port))
            for kind, path, port in re.findall(probe, self._text, re.MULTILINE)
        }

    def environment(self, pod, secrets):
        """Return the variables of a pod, as Kubernetes sets them."""
        found = {}
        entries = re.findall(
            r"^ +- \{name: ([A-Z_]+), (.*)\}", self._text, re.MULTILINE
        )
        for name, source in entries:
            if source == "valueFrom: {fieldRef: {fieldPath: metadata.name}}":
                found[name] = pod
            elif secret := re.search(
                r"secretKeyRef: \{name: nodes, key: (\w+)\}", source
            ):
                found[name] = secrets[secret[1]]
            else:
                value = source.removeprefix("value: ").strip('"')
                # Kubernetes replaces variables that are defined further up.
                found[name] = re.sub(r"\$\((\w+)\)", lambda m: found[m[1]], value)
        return found
