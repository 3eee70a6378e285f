"""flag_file: a file exists as long as the fault is on, for example one that switches a service to read-only.

pip install ./examples/plugins/python      (on every peer that shall have it, and where files are checked)
raftchaos fault inject flag_file --node node-1 --set path=/run/shop/read-only

"""

import asyncio
import os
from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta

from raftchaos.common.errors import InjectionFailed, NotFound, Refused, RevertFailed
from raftchaos.common.schema.fault_type import FaultParameters, FaultType
from raftchaos.faults.base import CatalogFault, Host, NodeContext


class FlagFileParameters(FaultParameters):
    """Makes a file that holds the key of the fault, and removes it again."""

    path: Annotated[
        str, Meta(pattern="^/.*[^/]$", max_length=200), "Absolute path of the file, which is not there yet."
    ]


FAULT = FaultType(
    type="flag_file",
    kind="continuous",
    parameters=FlagFileParameters,
    summary="a flag file exists, which switches a service to another behaviour",
    revert_seconds=0.5,
    activity_phrase="while its flag was set",
    example={"path": "/run/shop/read-only"},
)


class FlagFile(CatalogFault[FlagFileParameters]):
    """The fault's implementation. Its targets have the form `file:<path>`."""

    def resolve(self, parameters: FlagFileParameters, node: NodeContext) -> tuple[str, ...]:
        """Return the file as the target, provided that its folder exists and the file does not."""
        path = Path(parameters.path)
        if not path.parent.is_dir():
            raise NotFound(f"there is no folder {path.parent} on {node.name}")
        if path.exists():
            raise Refused(f"{path} exists on {node.name} already; another program has created it")
        return (f"file:{path}",)

    def undo_steps(self, key: str, target: str) -> list[dict[str, Any]]:
        """Return the single step that `undo` performs."""
        return [{"do": f"plugin:{self.type}", "path": target.removeprefix("file:"), "key": key}]

    async def inject(self, key: str, target: str, parameters: FlagFileParameters, seed: int, lease_end: float) -> None:
        """Create the file."""
        try:
            await asyncio.to_thread(_create, target.removeprefix("file:"), key)
        except OSError as error:
            raise InjectionFailed(f"cannot make {target}: {error.strerror}") from None

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Remove the file."""
        return undo(self.undo_steps(key, target)[0])

    async def observe(self) -> list[tuple[str, str]] | None:
        """Return None, since flag files can be anywhere and cannot be listed."""
        return None


def _create(path: str, text: str) -> None:
    with open(path, "x") as file:
        file.write(text)


def undo(step: dict[str, Any]) -> dict[str, int]:
    """Remove the file if this fault created it. This is idempotent: a missing file counts as success."""
    path = str(step["path"])
    try:
        if Path(path).read_text() != step["key"]:
            return {"affected": 0}
        os.unlink(path)
    except FileNotFoundError:
        return {"affected": 0}
    except OSError as error:
        raise RevertFailed(f"cannot remove {path}: {error.strerror}") from None
    return {"affected": 1}


def make(host: Host) -> FlagFile:
    """Create the fault for this host."""
    return FlagFile(FAULT, FlagFileParameters, host)
