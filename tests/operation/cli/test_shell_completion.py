"""The completion files, in the real shells."""

import subprocess

import pexpect
import pytest

from clusterkit.cli.commands.shell_completion import script
from tests.operation.cli.terminals import SETUPS, install
from tests.waiting import TIMEOUT

COMPLETED = {
    "tra": "trace",
    "--vers": "--version",
    "-I top memb": "members",
    "--port=1 actors --wa": "--watch",
    "top --sort ma": "mailbox",
    "top --sort=ma": "--sort=mailbox",
    "help --json compl": "completion",
    "completion z": "zsh",
    "config --meet a@b:1 ch": "check",
    "config check sett": "settings.toml",
    "--cookie-file sett": "settings.toml",
    "ping sett": "sett",
}


@pytest.mark.parametrize("shell", SETUPS)
def test_tab_completes(shell, home):
    install(shell, home)
    option, setup = SETUPS[shell]
    with pexpect.spawn(
        shell, [option], cwd=home, timeout=TIMEOUT, encoding="utf-8"
    ) as tty:
        tty.delaybeforesend = None
        tty.sendline(
            setup + """; PS1=rea''dy; cluster-cli() { echo "got""<${@: -1}>"; }"""
        )
        for typed, word in COMPLETED.items():
            tty.expect("ready")
            tty.sendline(f"cluster-cli {typed}\t")
            tty.expect("got<(.*?)>")
            assert tty.match[1] == word
        tty.sendline("exit")
        tty.expect(pexpect.EOF)


def test_fish_completes(home):
    install("fish", home)
    asks = [f"echo (complete -C 'cluster-cli {typed}')[1]" for typed in COMPLETED]
    command = ["fish", "-c", "; ".join(["source _cluster-cli", *asks])]
    done = subprocess.run(command, cwd=home, capture_output=True, text=True, check=True)
    words = [line.partition("\t")[0] or "sett" for line in done.stdout.splitlines()]
    assert (words, done.stderr) == (list(COMPLETED.values()), "")


async def test_the_command_prints_the_script_into_a_pipe(cli):
    assert (await cli("completion", "zsh")).out == script("zsh") + "\n"
    assert (await cli("completion", "csh")).status == 2
