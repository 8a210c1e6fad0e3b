"""Completion files for bash, zsh and fish, made from the command table.

They complete commands, options, fixed words and files without starting a program. Only
for kinds and keys do they run `shell_names`, which asks the node. Each script finds the
command, and the slot under the cursor: the option that awaits a value, or else the number
of the argument. All arguments of `entity find` share the slot of its kind.
"""

from __future__ import annotations

from shlex import quote
from string import Template
from typing import TYPE_CHECKING, Final

from clusterkit.cli.parsing.command_table import (
    COMMANDS,
    CONNECTION_OPTIONS,
    OUTPUT_OPTIONS,
)
from clusterkit.node.commands.specs.command import Option, Where, WordKind

if TYPE_CHECKING:
    from collections.abc import Iterator

_FILES: Final = (WordKind.PATH, WordKind.STORE)
_NAMES: Final = (
    WordKind.ENTITY_KIND,
    WordKind.RECEIVER,
    WordKind.TARGET,
    WordKind.ACTOR,
    WordKind.LIMIT,
)
_HELP: Final = Option(flags=("-h", "--help"), name="help", help="Show the help.")
_VERSION: Final = Option(flags=("--version",), name="version", help="Show the version.")


class _Script(Template):
    delimiter = "§"  # the shells need all usual ones


_BASH: Final = r"""# Made by `cluster-cli completion bash`.
_cluster_cli() {
  local cur=$2 cmd= action= slot= n=0 i word offers=
  COMPREPLY=()
  for ((i = 1; i < COMP_CWORD; i++)); do
    word=${COMP_WORDS[i]}
    # bash splits `--port=1` and `id@host:port` into several words.
    if [[ $word =~ ^[=:@]+$ ]]; then
      [[ $slot ]] || slot=rest
    elif [[ $slot ]]; then
      slot=
    else
      case $cmd,$word in
        §valued) slot=$word ;;
        *,-*) ;;
        ,*) cmd=$word ;;
        *) n=$((n + 1)) action=${action:-$word} ;;
      esac
    fi
  done
  [[ -z $slot && ${COMP_WORDS[i]} =~ ^[=:@]+$ || $slot == rest ]] && slot=$((n - 1))
  [[ -z $slot && $cur == -* ]] && slot=-
  [[ $cmd,$action == entity,find && $slot != -* ]] && slot=1
  case $cmd,${slot:-$n} in
    §files) compopt -o default; return ;;
    §names)
      while IFS= read -r word; do
        COMPREPLY+=("$cur$word")
      done < <(printf %s "${COMP_LINE:0:COMP_POINT}" | command cluster-cli --complete bash 2>/dev/null)
      [[ ${COMPREPLY[0]} == *[/=] ]] && compopt -o nospace
      return 0 ;;
§cases
  esac
  COMPREPLY=($(compgen -W "$offers" -- "$cur"))
  return 0
}
complete -F _cluster_cli cluster-cli"""

_ZSH: Final = r"""#compdef cluster-cli
# Made by `cluster-cli completion zsh`.
_cluster-cli() {
  local cmd= action= slot= n=0 word
  local -a offers
  for word in "${(@)words[2,CURRENT-1]}"; do
    if [[ -n $slot ]]; then
      slot=
    else
      case $cmd,$word in
        §valued) slot=$word ;;
        *,-*) ;;
        ,*) cmd=$word ;;
        *) n=$((n + 1)) action=${action:-$word} ;;
      esac
    fi
  done
  if [[ -z $slot && $PREFIX == -* ]]; then
    slot=-
    compset -P 1 '*=' && slot=${IPREFIX%=}
  fi
  [[ $cmd,$action == entity,find && $slot != -* ]] && slot=1
  case $cmd,${slot:-$n} in
    §files) _files; return ;;
    §names)
      word="${(j: :)words[1,CURRENT]}"
      offers=(${(f)"$(print -rn -- $word | command cluster-cli --complete zsh 2>/dev/null)"})
      compadd -S '' -- ${(M)offers:#*[/=]}
      compadd -- ${offers:#*[/=]}
      return 0 ;;
§cases
  esac
  _describe cluster-cli offers
}
if [[ $zsh_eval_context[-1] == loadautofunc ]]; then
  _cluster-cli "$@"
else
  compdef _cluster-cli cluster-cli
fi"""

_FISH: Final = r"""# Made by `cluster-cli completion fish`.
function __cluster_cli
  set -l cmd ''
  set -l slot ''
  set -l prefix ''
  set -l action ''
  set -l n 0
  set -l cur (commandline -ct)
  for word in (commandline -opc)[2..-1]
    if test -n "$slot"
      set slot ''
      continue
    end
    switch "$cmd,$word"
      case §valued
        set slot $word
      case '*,-*'
      case ',*'
        set cmd $word
      case '*'
        test $n = 0; and set action $word
        set n (math $n + 1)
    end
  end
  if test -z "$slot"
    switch "$cur"
      case '--*=*'
        set -l parts (string split -m 1 = -- $cur)
        set slot $parts[1]
        set cur $parts[2]
        set prefix "$slot="
      case '-*'
        set slot -
      case '*'
        set slot $n
        test "$cmd,$action" = entity,find; and set slot 1
    end
  end
  set -l offers
  switch "$cmd,$slot"
    case §files
      set offers (__fish_complete_path "$cur")
    case §names
      set offers (commandline -cp | command cluster-cli --complete fish 2>/dev/null)
§cases
  end
  string join \n -- $prefix$offers
end
complete -c cluster-cli -f -a '(__cluster_cli)'"""


def script(shell: str) -> str:
    """Return the completion file for `bash`, `zsh` or `fish`."""
    valued, files, names = [], [], []
    cases: dict[str, list[str]] = {}
    for slot, kind, offers in _slots():
        if kind is not None and ",-" in slot:
            valued.append(slot)
        if kind in _FILES:
            files.append(slot)
        elif kind in _NAMES:
            names.append(slot)
        elif offers:
            cases.setdefault(_assignment(shell, offers), []).append(slot)
    either = (" " if shell == "fish" else "|").join
    case = "    case {}\n      {}" if shell == "fish" else "    {}) {} ;;"
    return _Script({"bash": _BASH, "zsh": _ZSH, "fish": _FISH}[shell]).substitute(
        valued=either(valued),
        files=either(files),
        names=either(names),
        cases="\n".join(case.format(either(s), code) for code, s in cases.items()),
    )


def _slots() -> Iterator[tuple[str, WordKind | None, dict[str, str]]]:
    """Yield each `command,slot`, its kind, and its words with their meanings."""
    commands = {name: command.help for name, command in COMMANDS.items()}
    yield ",0", WordKind.COMMAND, commands
    yield from _option_slots("", (*CONNECTION_OPTIONS, _VERSION))
    for name, command in COMMANDS.items():
        common = () if command.where is Where.SHELL else CONNECTION_OPTIONS
        yield from _option_slots(name, (*command.options, *common))
        for place, argument in enumerate(command.arguments):
            kind, words = argument.kind, dict.fromkeys(argument.words, "")
            yield (
                f"{name},{place}",
                kind,
                commands if kind is WordKind.COMMAND else words,
            )


def _option_slots(
    command: str, own: tuple[Option, ...]
) -> Iterator[tuple[str, WordKind | None, dict[str, str]]]:
    options = (*own, *OUTPUT_OPTIONS, _HELP)
    yield f"{command},-", None, {flag: o.help for o in options for flag in o.flags}
    for flag, option in {flag: o for o in options for flag in o.flags}.items():
        yield f"{command},{flag}", option.kind, dict.fromkeys(option.words, "")


def _assignment(shell: str, offers: dict[str, str]) -> str:
    """Return the code that sets `offers`, with the first clause of each meaning."""
    if shell == "bash":
        return f"offers={quote(' '.join(offers))}"
    between = ":" if shell == "zsh" else "\t"
    short = {
        w: text.split(". ")[0].split("; ")[0].rstrip(".") for w, text in offers.items()
    }
    words = " ".join(
        quote(f"{w}{between}{text}" if text else w) for w, text in short.items()
    )
    return f"offers=({words})" if shell == "zsh" else f"set offers {words}"
