"""The notes about generated files that were not replaced, because the user has changed them."""

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from raftchaos.cli.views.output import print_note, sanitize
from raftchaos.common.system.generated_files import KeptFile, UserChange

_SENTENCES: Final = {
    UserChange.EDITED: "kept {file}, which you have edited. Merge its new version, {new_version}, into it",
    UserChange.DELETED: "left out {file}, which you have deleted. To get it back, rename {new_version}",
    UserChange.UNKNOWN: "kept {file}, which you may have edited. If not, replace it with {new_version}",
}


def print_kept_files(kept_files: Iterable[KeptFile]) -> None:
    """Say on standard error where the new version of each kept file is."""
    for kept in kept_files:
        sentence = _SENTENCES[kept.change].format(file=kept.file, new_version=Path(kept.new_version).name)
        print_note(sanitize(f"note: {sentence}"))
