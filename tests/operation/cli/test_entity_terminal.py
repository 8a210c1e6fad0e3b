"""`entity` on real terminals: its questions, the editor, and Tab in the shells."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pexpect
import pytest

from tests.operation.cli.terminals import SETUPS, Screen, install
from tests.waiting import TIMEOUT

KEYS = ("a b", "c:d@e.f", "g$(touch made)'!*", "hé", "k1")
CLI = (sys.executable, "-m", "clusterkit")


@pytest.fixture
def port(process, home, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(home))
    (home / "shop.py").write_text(
        "from clusterkit import DurableEntity, call\n"
        "class Order(DurableEntity[int], kind='order'):\n"
        "    @call\n"
        "    def add(self):\n"
        "        self.state += 70\n"
    )
    monkeypatch.chdir(home)
    options = ("--port", 0, "--store", home / "app.db", "--entity", "shop:Order")
    options += ("--entity", "tests.operation.cli.parcels:Parcel")
    with process("run", "foo", *options) as node:
        node.read_line()
        yield node.port


def piped(port, *lines):
    """Run lines from a pipe; return their results."""
    text = "".join(f"{line}\n" for line in lines)
    done = subprocess.run(
        [*CLI, "-p", str(port)], input=text, capture_output=True, text=True, check=False
    )
    return [json.loads(line) for line in done.stdout.splitlines()]


def test_questions_and_the_editor_at_the_prompt(port, home, monkeypatch):
    script = home / "my editor"
    script.write_text(
        "#!/bin/sh\n"
        "trap 'echo interrupted' INT; stty -echo; echo 'new value?'\n"
        "until read -r value; do :; done\n"
        """sed -i.old '/"state"/s/: .*/: '"$value/" "$1"\n"""
    )
    script.chmod(0o700)
    monkeypatch.setenv("VISUAL", str(script))
    _, refused, unread, kept = piped(
        port,
        "call order/k1 add",
        "entity delete order/k1",
        "entity edit order/k1 -",
        "entity show order/k1",
    )
    assert "--yes" in refused["error"]["message"]
    assert "standard input has the commands" in unread["error"]["message"]
    assert kept["data"]["state"] == 70

    screen = Screen("-p", port)
    with screen.child as child:
        child.delaybeforesend = None
        for expected, typed in (
            ("foo>", "entity edit order/k1\r"),
            ("new value", "\x03"),
            ("interrupted", "true\r"),
            (r"Edit it again\? \[Y/n\]", "\r"),
            ("new value", "71\r"),
            ("(?s)is saved as revision.*foo>", "entity delete order/k1\r"),
            (r"\[y/N\]", "\x03"),
            ("foo>", "entity delete order/k1\r"),
            (r"\[y/N\]", "\r"),
            ("(?s)is not deleted.*foo>", "entity show order/k"),
        ):
            child.expect(expected)
            child.send(typed)
        deadline = time.monotonic() + TIMEOUT
        while screen.lines[-1] != "foo> entity show order/k1":
            child.send("\t")  # on a busy machine, one Tab may give up
            screen.read(deadline)
        child.send("\r")
        for expected, typed in (
            ("(?s)bytes\r\n71.*foo>", "entity delete order/k1\r"),
            (r"\[y/N\]", "what\r"),
            (r"\[y/N\]", "Yes\r"),
            ("(?s)order/k1 is deleted.*foo>", "exit\r"),
        ):
            child.expect(expected)
            child.send(typed)
        child.expect(pexpect.EOF)
    assert not list(home.glob("clusterkit-edit-*.json"))


def test_the_shells_complete_kinds_and_keys(port, home, monkeypatch):
    piped(port, *(f"call {json.dumps(f'order/{key}')} add" for key in KEYS))
    path = [str(Path(sys.executable).parent), os.environ["PATH"]]
    monkeypatch.setenv("PATH", os.pathsep.join(path))
    monkeypatch.setenv("LC_ALL", "C.UTF-8")
    program = f"cluster-cli -p {port} --timeout 30"
    completed = {
        "entity find parcel u\tann": "user=ann",
        "entity find parcel at=null status=s\t": "status=stuck",
        "entity show or\tc:d@\t": "order/c:d@e.f",
        "entity edit order/g\t": f"order/{KEYS[2]}",
        'entity edit "order/g\t': f"order/{KEYS[2]}",
    }
    for shell, (option, setup) in SETUPS.items():
        install(shell, home)
        with pexpect.spawn(shell, [option], timeout=TIMEOUT, encoding="utf-8") as tty:
            tty.delaybeforesend = None
            tty.sendline(
                setup + """; PS1=rea''dy; cluster-cli() { echo "got""<${@: -1}>"; }"""
            )
            for typed, word in completed.items():
                tty.expect("ready")
                tty.sendline(f"{program} {typed}")
                tty.expect("got<(.*?)>")
                assert tty.match[1] == word, shell
    install("fish", home)
    ask = f"source _cluster-cli; complete -C '{program} entity end order/'"
    ask += f"; complete -C '{program} entity find parcel paid=true u'"
    done = subprocess.run(
        ["fish", "-c", ask], capture_output=True, text=True, check=True
    )
    assert done.stdout.splitlines() == [*(f"order/{key}" for key in KEYS), "user="]
    assert not (home / "made").exists()
