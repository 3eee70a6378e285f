"""The names of suites. That of a Kubernetes namespace is called NAMESPACE/NAME, and any other has a bare name."""

import hashlib
from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.names import is_name

SuiteName = Annotated[str, Meta(max_length=2 * limits.MAX_NAME_LENGTH + 1)]

_DIGEST_LENGTH: Final = 12


def is_suite_name(text: str) -> bool:
    """Return whether a string is a valid name for a suite, with or without a namespace."""
    return all(map(is_name, text.split("/", 1)))


def suite_stem(suite: str) -> str:
    """Return what stands for a suite in the IDs of its runs and in the names of files, such as `shop.nightly`.

    It is no longer than a bare name, and differs between suites. The state machine derives IDs from it, so the rule
    must never change.
    """
    stem = suite.replace("/", ".")
    if len(stem) <= limits.MAX_NAME_LENGTH:
        return stem
    digest = hashlib.sha256(suite.encode()).hexdigest()[:_DIGEST_LENGTH]
    return f"{stem[: limits.MAX_NAME_LENGTH - _DIGEST_LENGTH - 1]}.{digest}"
