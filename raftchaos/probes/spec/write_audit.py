"""The `audit` of a load: a write audit, which checks that confirmed writes survive the faults.

With a write audit, each request of a load writes a numbered record through an HTTP service. After the faults, the
records are read back.
"""

from typing import Annotated, Final, Literal

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import ONE_OR_MORE, UNIQUE_ITEMS, Constraint, SpecModel
from raftchaos.common.schema.secrets import SECRET_URL
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.probes.catalog.base import CONNECTS_TO_URL, is_url
from raftchaos.probes.catalog.http_requests import Requests

RECORD_PLACEHOLDER: Final = "{record}"
"""The placeholder in a load's requests that is replaced by the name of a record."""

Defect = Literal["lost", "duplicated", "outOfOrder"]
"""A way in which the store can mishandle a confirmed write: by losing, duplicating or reordering it."""


_Status = Annotated[int, Meta(ge=300, le=599)]

LoadUrl = Annotated[
    str,
    Meta(max_length=limits.MAX_PROBE_TEXT_LENGTH),
    Constraint(is_url, "a URL, such as http://shop.example:8080/checkout"),
    SECRET_URL,
    CONNECTS_TO_URL,
]


class WriteAuditSpec(SpecModel):
    """A write audit, which checks that confirmed writes survive the faults.

    Each request writes a numbered record. After the faults, the records are read back and compared with the confirmed
    writes. With a `service` probe, they are also read as they appear.
    """

    read: Annotated[
        LoadUrl,
        "URL from which the records are read back. "
        "If the URL contains `{record}`, it is requested for each record, and `missingStatus` means that the "
        "record is missing. Otherwise, a single response must list all records. A response must contain the names of "
        "its records.",
    ]
    before_read: Annotated[
        Requests | None,
        "Requests that precede each request to `read`, as in a `sequence`. `read` may contain values that "
        "they capture.",
    ] = None
    missing_status: Annotated[
        Annotated[list[_Status], UNIQUE_ITEMS, ONE_OR_MORE] | None,
        "If `read` contains `{record}`: the status with which the service says that a record does not exist, or a "
        "list; if omitted, 404 and 410.",
    ] = None
    ordered: Annotated[
        bool,
        "Whether the single response lists the records in the order of their writes, so that the order can "
        "be checked; default false.",
    ] = False
    allow: Annotated[
        Annotated[list[Defect], UNIQUE_ITEMS, ONE_OR_MORE] | None,
        "Defects that are counted but do not fail the experiment: lost, duplicated, outOfOrder; if omitted, none.",
    ] = None
    retries: Annotated[
        int,
        Meta(ge=0, le=5),
        "Maximum number of times that a failed write is retried, as a real client would, 0 to 5; default 0. "
        "timeoutSeconds is divided equally among all attempts.",
    ] = 0
    settle_seconds: Annotated[
        float,
        Meta(ge=0, le=limits.MAX_STEP_DURATION),
        "Delay between the first confirmed write after the faults and reading the records back, in seconds; "
        "default 15. A demoted Redis master keeps confirming writes for 11 s before it discards them, so a shorter "
        "delay could miss that loss. If records are missing, raftchaos waits this long once more for them to appear. "
        "While no write from after the faults is visible, it waits for up to `recoveryTimeoutSeconds`. With a "
        "`service` probe, it also waits while a backlog drains.",
    ] = 15.0

    def validate_for(self, request: str) -> Violation | None:
        """Check that the audit can be used with a load whose URL, body and header values are joined in `request`."""
        if RECORD_PLACEHOLDER not in request:
            return FieldConflict(
                f"{RECORD_PLACEHOLDER} in url, headers or body: it stands for the name of the record that is written"
            )
        if any(RECORD_PLACEHOLDER in text for step in self.before_read or () for text in step.templates()):
            return FieldConflict(f"{RECORD_PLACEHOLDER} in audit.read, not in audit.beforeRead")
        if self.missing_status is not None and RECORD_PLACEHOLDER not in self.read:
            return FieldConflict(f"audit.missingStatus only if audit.read contains {RECORD_PLACEHOLDER}")
        if self.ordered and RECORD_PLACEHOLDER in self.read:
            return FieldConflict(
                f"audit.ordered only if audit.read has no {RECORD_PLACEHOLDER}: separate responses have no order"
            )
        return None
