"""The built-in scenarios: ready-made experiments that users can run or adapt.

Each scenario is a commented YAML file in this directory. The scenario's name is the file name without `.yaml`, and its
`description` field is the question that the experiment answers.
"""

from pathlib import Path
from typing import Final

lazy from raftchaos.experiments.validation.loader import load_documents

_FOLDER: Final = Path(__file__).parent


def names() -> list[str]:
    """Return the names of all built-in scenarios in alphabetical order."""
    return sorted(file.stem for file in _FOLDER.glob("*.yaml"))


def read_yaml(name: str) -> str | None:
    """Return a scenario's YAML, including its comments, or None if there is no such scenario."""
    return (_FOLDER / f"{name}.yaml").read_text() if name in names() else None


def descriptions() -> dict[str, str]:
    """Return each scenario's description (the question that it answers), keyed by the scenario's name."""
    return {name: load_documents(read_yaml(name) or "", name)[0].data["spec"]["description"] for name in names()}
