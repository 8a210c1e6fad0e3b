"""What the how-to pages tell a user to run, taken from the pages themselves."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from pathlib import Path

PAGES = Path(__file__).parents[2] / "docs/how-to"
DEPLOY = "../guide/deploy.md"
KEPT = 30
"""Seconds for which CoreDNS repeats an answer, as Kubernetes sets it up."""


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


class Unit:
    """The systemd unit of deploy.md that contains a text, with some changes."""

    def __init__(self, language, containing, changes):
        text = block(DEPLOY, language, containing).replace("\\\n", " ")
        lines = re.findall(r"^(\w+)=(.*)$", replaced(text, changes), re.MULTILINE)
        self.command = shlex.split(dict(lines)["ExecStart"])
        self.kill_mode = dict(lines).get("KillMode", "control-group")
        self.stop_timeout = float(dict(lines)["TimeoutStopSec"])
        words = [w for key, x in lines if key == "Environment" for w in shlex.split(x)]
        self.environment = dict(word.split("=", 1) for word in words)


def cookie_steps(old, new):
    """Return the values that security.md gives the variable in a rotation."""
    script = block("security.md", "bash") + 'printf "%s|" "$step1" "$step2" "$step3"'
    printed = subprocess.check_output(
        ["/bin/sh", "-c", script], env={"old": old, "new": new}, text=True
    )
    return printed.split("|")[:-1]


def told(page, containing, changes=None):
    """Return the words after `cluster-cli` of a command in the text of a page."""
    commands = re.findall(r"\bcluster-cli ([^`]*)`", text_of(page))
    command = next(command for command in commands if containing in command)
    return replaced(command, changes or {}).split()


def with_dns():
    """Return the entries that kubernetes.md adds for pods without durable tasks."""
    return block("kubernetes.md", "text", "CLUSTERKIT_DNS")


class Manifest:
    """The StatefulSet of kubernetes.md, with the entries that another text adds.

    Attributes:
        nodes: How a web process names the nodes.
    """

    def __init__(self, added=""):
        self._text = block("kubernetes.md", "yaml") + added
        [nodes] = re.findall("`nodes=(.*?)`", text_of("kubernetes.md"))
        self.nodes = json.loads(nodes)
        self.readiness_period = self._number(r"readinessProbe: .*periodSeconds")
        self.grace_period = self._number("terminationGracePeriodSeconds")

    def _number(self, key):
        [number] = re.findall(rf"{key}: (\d+)", self._text)
        return int(number)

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

    def environment(self, pod, address, secrets):
        """Return the variables of a pod, as Kubernetes sets them."""
        found, fields = {}, {"metadata.name": pod, "status.podIP": address}
        entries = re.findall(
            r"^ +- \{name: ([A-Z_]+), (.*)\}", self._text, re.MULTILINE
        )
        for name, source in entries:
            if field := re.search(r"fieldRef: \{fieldPath: ([\w.]+)\}", source):
                found[name] = fields[field[1]]
            elif secret := re.search(
                r"secretKeyRef: \{name: nodes, key: (\w+)\}", source
            ):
                found[name] = secrets[secret[1]]
            else:
                value = source.removeprefix("value: ").strip('"')
                # Kubernetes replaces variables that are defined further up.
                found[name] = re.sub(r"\$\((\w+)\)", lambda m: found[m[1]], value)
        return found
