"""The side effects of a redirect to which an experiment must consent in `safety.allow`."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from raftchaos.common.errors import Refused


class Consent(StrEnum):
    """A side effect that an experiment can allow. The values appear in documents."""

    CLOSE_DATABASE_CONNECTIONS = "closeDatabaseConnections"
    DISABLE_TLS = "disableTls"


_RISKS: Final = {
    Consent.CLOSE_DATABASE_CONNECTIONS: "losing an open transaction is acceptable",
    Consent.DISABLE_TLS: "unencrypted connections are acceptable during the task",
}


def missing_consent(consent: Consent, finding: str) -> Refused:
    """Return the refusal of a redirect that lacks a consent. `finding` says why the redirect needs it."""
    return Refused(
        finding,
        hint=f"if {_RISKS[consent]}, add `safety: {{allow: [{consent}]}}` to the experiment's spec, "
        f"or pass `--allow {consent}` to `fault inject`",
    )
