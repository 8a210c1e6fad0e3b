"""The command `entity`: stored entities, as an operator sees and repairs them.

`dispatch.py` chooses the action, which gets an invocation (`invocation.py`). `reading.py`
prints `list`, `find` and `show`, and `removal.py` `delete` and `end`. `edit.py` saves an
edit, keeps a refused one, and notices an editor that returns at once. `editor.py` chooses
and runs the editor, and `document.py` writes and checks the JSON in it. `question.py`
asks for yes or no, for all commands; the questions stand in their specs.

`export.py`, `import_.py`, `rewrite.py` and `check.py` go through a whole kind. `pages.py`
fetches the rows, and `progress.py` counts them and names the first failed keys.
`row_lines.py` writes and checks one line of an export, and warns of big integers.
`export_file.py` creates the file, and says which one it may replace.

An import unpacks gzip (`input_file.py`), and finds the objects with `text/json_lines.py`.
`spool.py` finds duplicate keys and gaps in logs, and `logs.py` sends the entries ahead of
their states. A check decodes states, posts, tasks and steps with the next class
(`next_release.py`), and tries `init` (`dry_init.py`).

`stored_names.py` fetches kinds, keys and limits for Tab, and bounds their number and the
wait. The options and an import's keys per batch are in `node/commands/specs/entity.py`,
its bytes in `import_.py`. `inspection/` has the host's side, and an export's page size.
"""
