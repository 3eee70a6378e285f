"""`Command`, the type of a fault parameter that holds a command line.

The first item is the file name of an executable, and the other items are its arguments. The executable must be in the
plug-in folder of the peer that runs the command.
"""

from typing import Annotated

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import Constraint
from raftchaos.common.schema.names import COMMAND_RULE, is_command
from raftchaos.common.schema.secrets import SECRET_ARGUMENTS

Command = Annotated[
    list[Annotated[str, Meta(max_length=limits.MAX_PATH_LENGTH)]],
    Meta(min_length=1, max_length=32),
    Constraint(is_command, COMMAND_RULE),
    SECRET_ARGUMENTS,
]
