"""The API's response with the audit trail. It stands apart, because it loads all commands of the state machine."""

from raftchaos.cluster.state_machine.audit import AuditLine
from raftchaos.common.schema.api_body import ApiResponse


class AuditTrail(ApiResponse, frozen=True):
    """Lines of a peer's audit trail, oldest first."""

    node: str
    lines: tuple[AuditLine, ...]
