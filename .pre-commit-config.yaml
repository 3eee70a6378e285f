# The hooks use the tools in .venv, so that their versions are those of requirements.lock, as in CI.
# Run `make lint` once to install the tools, then `pre-commit install`.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/bin/ruff check --fix --force-exclude
        language: system
        types: [python]
      - id: ruff-format
        name: ruff format
        entry: .venv/bin/ruff format --force-exclude
        language: system
        types: [python]
      - id: mypy
        name: mypy
        entry: .venv/bin/mypy
        language: system
        files: ^(raftchaos|cli|typings)/
        pass_filenames: false
      - id: import-rules
        name: import rules
        entry: .venv/bin/lint-imports setup.cfg
        language: system
        files: ^(raftchaos/|cli/|setup\.cfg$)
        pass_filenames: false
