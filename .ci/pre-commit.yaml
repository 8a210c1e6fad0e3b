# The checks of bin/test, before each commit. To turn them on:
#   .venv/bin/pre-commit install -c .ci/pre-commit.yaml
repos:
  - repo: local
    hooks:
      - id: format
        name: format
        entry: bin/check format
        language: system
        pass_filenames: false
        always_run: true
      - id: lint
        name: lint
        entry: bin/check lint
        language: system
        pass_filenames: false
        always_run: true
      - id: imports
        name: imports
        entry: bin/check imports
        language: system
        pass_filenames: false
        always_run: true
      - id: types
        name: types
        entry: bin/check types
        language: system
        pass_filenames: false
        always_run: true
