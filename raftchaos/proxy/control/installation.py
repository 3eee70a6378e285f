"""Identifies the installed code, so that a main process can tell whether a running proxy process is out of date."""

import contextlib
import hashlib
import os
import sys
from pathlib import Path
from typing import Final

_PACKAGE_ROOT: Final = Path(__file__).parents[2]
_FOLDERS_WITHOUT_CODE: Final = frozenset({"__pycache__", "node_modules"})


def installation_id() -> str:
    """Return a text that changes whenever raftchaos or its interpreter is installed anew.

    The version would not do, because different builds can share one. Like Python's own bytecode cache, this relies on
    the size and the modification time of each source file.
    """
    digest = hashlib.sha256(os.fsencode(f"{sys.prefix} {sys.version}"))
    for folder, subfolders, file_names in os.walk(_PACKAGE_ROOT):
        subfolders[:] = sorted(set(subfolders) - _FOLDERS_WITHOUT_CODE)
        for path in (os.path.join(folder, name) for name in sorted(file_names) if name.endswith(".py")):
            with contextlib.suppress(FileNotFoundError):  # An installation is in progress, so the ID differs anyway.
                status = os.stat(path)
                digest.update(os.fsencode(f"{path} {status.st_size} {status.st_mtime_ns}\n"))
    return digest.hexdigest()
