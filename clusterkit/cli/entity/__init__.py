"""The command `entity`: stored entities, as an operator sees and repairs them.

`dispatch.py` chooses the action, which gets an invocation (`invocation.py`). `reading.py`
has `list`, `find` and `show`, and `removal.py` `delete` and `end`. `edit.py` saves an
edit, `editor.py` chooses and runs the editor, and `document.py` has the JSON in it.
`question.py` asks for confirmation.

`export.py`, `import_.py`, `rewrite.py` and `check.py` go through a whole kind. `pages.py`
fetches the rows, and `progress.py` counts them and names the failed keys. `row_lines.py`
has the format of an export, and `export_file.py` says which file it may replace. An
import unpacks its input file (`input_file.py`), checks the lines in a spool (`spool.py`),
and sends entries first (`logs.py`). A check decodes rows with the next class
(`next_release.py`), and tries `init` (`dry_init.py`).

`stored_names.py` fetches kinds and keys for Tab. The options and the size of a batch are
in `node/commands/specs/entity.py`.
"""
