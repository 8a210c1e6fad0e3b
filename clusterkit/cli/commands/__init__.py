"""Carries out one command, in this process or with the help of a node.

`execution.py` sends a command, looks up the addresses that `remove` and `update` leave
out, and notes what was skipped. `config.py`, `cookie.py` and `store.py` carry out the
commands of these names, and word their results and advice. The checks themselves are in
`cli/run/check.py` and `store/`. `bench.py` only asks for each part;
`node/commands/bench.py` measures. `repairs.py` repeats `posts retry`, `posts drop` and
`reminders drop` until all is done. `ring_warnings.py` warns of a surprising `insert`,
`meet` or `remove`.

`shell_completion.py` writes the scripts for bash, zsh and fish. `shell_names.py` answers
their requests for kinds, keys and limits, which `cli/entity/stored_names.py` fetches.
"""
