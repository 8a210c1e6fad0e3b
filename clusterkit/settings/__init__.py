"""The settings of a node, from a file, environment variables and arguments.

`table.py` declares each setting: key, variable, option, default and allowed values.
`value_type.py` parses numbers, lists and `true` or `false`. `loader.py` is
`load_settings`. `precedence.py` merges the file, the environment and the arguments,
refuses unknown keys, and starts relative paths at the file's folder. `toml_file.py`
bounds and parses the file, and finds the line of each key. `environment.py` names the
variables with secrets other than the cookie, refuses unknown ones, and ignores those of
Kubernetes. `suggestions.py` words the hints for unknown or missing settings, such as a
`cookie` in the file.

`values.py` is `Settings`. It decides whether the cookie and the operators' secret come
from a variable or a file, and refuses incomplete TLS. `entities.py`, `middleware.py` and
`discovery_sources.py` turn settings into the objects that `create_cluster` takes.
`factories.py` reads a factory's return annotation; `cli/run/factories.py` opens and
closes it.
"""
