"""The type of a parameter that names an executable in the peer's plug-in folder, followed by its arguments."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.hiding import SECRET_ARGUMENTS
from raftchaos.model.names import COMMAND_RULE, is_command
from raftchaos.model.part import Rule

Command = Annotated[
    list[Annotated[str, Meta(max_length=limits.FAULT_PATH)]],
    Meta(min_length=1, max_length=32),
    Rule(is_command, COMMAND_RULE),
    SECRET_ARGUMENTS,
]
