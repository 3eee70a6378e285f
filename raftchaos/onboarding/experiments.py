"""The experiment that `raftchaos init` writes for each dependency of a scan, and the criteria of a healthy response."""

from typing import Final, NamedTuple

from msgspec import ValidationError, convert

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.names import sanitize_name
from raftchaos.common.schema.values import StatusPattern
from raftchaos.onboarding.http_request import Json
from raftchaos.probes.spec.application import EVERY_REQUEST

APPLICATION_FILE_NAME: Final = "application.yaml"
"""The name of the Application document's file, which is beside the folder of the experiments."""
DEFAULT_LATENCY_LIMIT_MS: Final = 1000
"""The latency limit of a request that takes no time at all. People notice a delay of more than a second."""
MAX_LATENCY_LIMIT_MS: Final = 59_000
"""The highest latency limit that leaves a margin within the longest timeout of a probe."""

_OUTAGE_SECONDS: Final = 15


class HealthCriteria(NamedTuple):
    """The conditions for a healthy response that the user has stated."""

    status: int | str | None = None
    """The expected HTTP status, such as 200, or a class such as "2xx". None stands for the one before the fault."""
    max_latency_ms: int | None = None
    """The time within which the complete response must arrive, or None to derive it from the measured time."""


def parse_status(text: str) -> int | str:
    """Parse an HTTP status such as 200, or a class such as 2xx.

    Raises:
        UsageError: The text is neither.
    """
    try:
        status: int | str = convert(int(text) if text.isdecimal() else text.lower(), StatusPattern)
    except ValidationError:
        raise UsageError(
            f"found the status {text[:20]!r}, expected one from 200 to 599, or a class such as 2xx"
        ) from None
    return status


def starter_experiment(node: str, dependency: str) -> Json:
    """Return the experiment that tests whether a service recovers from an outage of a dependency.

    Every service should, whereas only its owner knows whether it must also work during the outage.
    """
    outage = {
        "name": "outage",
        "scenario": "reset_peer",  # Unlike connection_refused, it also closes the open connections of a pool.
        "durationSeconds": _OUTAGE_SECONDS,
        "parameters": {"proxy": dependency},
    }
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": sanitize_name(f"{dependency}-down")},
        "spec": {
            "description": f"Does the service recover after {dependency} was down?",
            "targetNodes": {"names": [node]},
            "application": f"../{APPLICATION_FILE_NAME}",
            "steadyState": [{"request": EVERY_REQUEST, "during": ["before", "after"]}],
            "steps": [outage],
        },
    }
