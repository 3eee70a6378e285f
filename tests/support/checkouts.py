"""Copies of the checkout, in which a test may change raftchaos itself."""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.paths import REPOSITORY_ROOT


@contextlib.contextmanager
def copied_checkout() -> Iterator[Path]:
    """Provide a temporary copy of the working tree's version of every file that git tracks."""
    names = subprocess.check_output(["git", "ls-files", "-z"], cwd=REPOSITORY_ROOT, text=True)
    with TemporaryDirectory(prefix="raftchaos-copy-") as folder:
        for name in filter(None, names.split("\0")):
            source = REPOSITORY_ROOT / name
            copy = Path(folder) / name
            copy.parent.mkdir(parents=True, exist_ok=True)
            if source.is_symlink() or source.exists():
                shutil.copy2(source, copy, follow_symlinks=False)
        yield Path(folder)
