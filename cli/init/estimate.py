"""The time that a run of the experiments of `raftchaos init` will take."""

import math
from pathlib import Path

from raftchaos.common.errors import InvalidDocument, UsageError
from raftchaos.experiments.files.folder import read_folder
from raftchaos.experiments.files.loading import load_user_files
from raftchaos.experiments.validation.loader import resolve
from raftchaos.suites.planning.estimate import estimate_seconds


def estimate_folder(folder: Path) -> float | None:
    """Return the seconds that all experiments below a folder will probably take, or None if the user's are invalid."""
    try:
        texts = [(str(file), text) for file, text in read_folder(folder).texts.items()]
        experiments = resolve(load_user_files(texts, {}, environment=True, application=None))
    except InvalidDocument, UsageError:
        return None
    return sum(map(estimate_seconds, experiments))


def estimate_lines(seconds: float | None) -> list[str]:
    """Return the sentence about the time of a run, if that is known."""
    if not seconds:
        return []
    return [f"A run takes about {math.ceil(seconds / 60)} min, and longer if a service is slow to recover."]
