"""The settings of a node, from a file, environment variables and arguments.

`table.py` declares each setting: key, variable, option and default. `value_type.py`
parses its text. `loader.py` is `load_settings`; `precedence.py` merges the file
(`toml_file.py`), the environment (`environment.py`) and the arguments, and `values.py`
holds the result. `suggestions.py` words the hints for mistakes.

`entities.py`, `factories.py`, `middleware.py` and `discovery_sources.py` turn settings
into the objects that `create_cluster` takes.
"""
