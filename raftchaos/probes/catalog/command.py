"""The `command` probe, which runs an executable that the operator has placed in the peer's `--plugins` folder."""

from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import Constraint, SpecModel
from raftchaos.common.schema.names import COMMAND_RULE, is_command
from raftchaos.common.schema.secrets import SECRET_ARGUMENTS
from raftchaos.probes.catalog.base import EvidenceSource, PolledExpected, ProbeType, TextExpected

_Argument = Annotated[str, Meta(max_length=limits.MAX_PATH_LENGTH)]


class CommandParameters(SpecModel):
    """The command to run. No shell is involved."""

    command: Annotated[
        list[_Argument],
        Meta(min_length=1, max_length=32),
        Constraint(is_command, COMMAND_RULE),
        SECRET_ARGUMENTS,
        "File name of an executable in the peer's --plugins folder, followed by its arguments. `pg_isready` and "
        "`redis-cli ping` succeed even when logins fail, so to check a database, run a query instead.",
    ]


class CommandExpected(PolledExpected):
    """The expected result of the command. All given fields must match."""

    exit_code: Annotated[int, Meta(ge=0, le=255), "Expected exit code, 0 to 255; default 0."] = 0
    output: Annotated[TextExpected | None, "Expected output: {contains, matches}. Only the last 64 KiB are read."] = (
        None
    )


def _weak_check_warning(parameters: Mapping[str, Any], expect: Mapping[str, Any]) -> str | None:
    """Return a warning if the command is known to succeed even when its service is unusable, or else None."""
    command = parameters["command"]
    reads_output = "output" in expect
    if command[0] == "pg_isready":
        return "pg_isready succeeds even when logins fail: run a query with psql"
    if command[0] in ("redis-cli", "valkey-cli") and command[-1].lower() == "ping" and not reads_output:
        return f"{command[0]} ping exits with 0 even if the server rejects the command: expect the output PONG"
    return None


PROBE = ProbeType(
    type="command",
    source=EvidenceSource.INSPECTION,
    parameters=CommandParameters,
    expect=CommandExpected,
    summary="a command succeeds; the peer's operator must have allowed it",
    example={"parameters": {"command": ["check-orders", "--fast"]}},
    found_description="the command's output, if it is a number",
    warning=_weak_check_warning,
)
