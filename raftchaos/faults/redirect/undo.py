"""The undo step for the files of a redirect. The reaper imports this module, so it uses no third-party library."""

import contextlib
import shutil
from typing import Any

from raftchaos.common.errors import RevertFailed


def delete_keys(step: dict[str, Any]) -> dict[str, int]:
    """Delete the step's `folder`, which holds copies of a pod's TLS keys. Raises `RevertFailed`."""
    try:
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(step["folder"])
    except OSError as error:
        raise RevertFailed(f"the keys in {step['folder']} cannot be deleted: {error.strerror}") from None
    return {}
