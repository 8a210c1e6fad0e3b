"""Carries out one command, in this process or with the help of a node.

`execution.py` decides where a command runs, and prints its result. `config.py`,
`cookie.py`, `store.py` and `bench.py` carry out the commands of these names. `repairs.py`
repeats a `retry` or `drop` until all is done. `ring_warnings.py` warns of surprising
changes of the ring.

`shell_completion.py` writes the scripts for bash, zsh and fish, and `shell_names.py`
gives them kinds, keys and limits.
"""
