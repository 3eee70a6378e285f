"""The ID with which a later scan finds the trial of a finding again.

It consists of the check's name and of short digests of names that the report shows anyway. So nothing has to be stored,
and the ID from a CI job works on a laptop.
"""

import hashlib
import re
from dataclasses import dataclass
from typing import Final

from raftchaos.common.errors import UsageError
from raftchaos.common.records.record import pack
from raftchaos.scan.model.cases import AnyTrial, Site
from raftchaos.scan.results.scan_result import Finding

_DIGEST_LENGTH: Final = 4
"""Each digest only has to tell apart the few dozen candidates that the digests before it leave."""
_REPLAY_ID: Final = re.compile(r"([\w.]+)-" + 4 * f"([0-9a-f]{{{_DIGEST_LENGTH}}})")


def _digest(value: object) -> str:
    return hashlib.sha256(pack(value)).hexdigest()[:_DIGEST_LENGTH]


@dataclass(frozen=True)
class Replay:
    """Selects one trial of one check."""

    check: str
    request_digest: str
    site_digest: str
    trial_digest: str
    cause_digest: str

    @classmethod
    def of(cls, check: str, trial: AnyTrial, cause: str = "") -> Replay:
        """Return the selection of a trial. Its string is the ID."""
        return cls(check, _digest(trial.site.request), _digest(trial.site), _digest(trial.replay_key), _digest(cause))

    @classmethod
    def parse(cls, text: str) -> Replay:
        """Parse an ID, or raise `UsageError`."""
        match = _REPLAY_ID.fullmatch(text)
        if match is None:
            raise UsageError(
                f"found {text!r} for --replay, expected an ID such as timeout-1a2b3c4d5e6f7a8b",
                hint="copy it from the last line of a finding",
            )
        return cls(*match.groups())

    def __str__(self) -> str:
        return f"{self.check}-{self.trial_id}{self.cause_digest}"

    @property
    def trial_id(self) -> str:
        """The part of the ID that names the trial, whichever check judges it."""
        return f"{self.request_digest}{self.site_digest}{self.trial_digest}"

    def selects_request(self, name: str) -> bool:
        """Return whether the trial sends this request."""
        return _digest(name) == self.request_digest

    def selects_site(self, site: Site) -> bool:
        """Return whether the trial's faults include this site."""
        whole_dependency = Site(site.request, site.dependency, event=site.event)
        return self.selects_request(site.request) and self.site_digest in (_digest(site), _digest(whole_dependency))

    def selects_faults(self, trial: AnyTrial) -> bool:
        """Return whether a trial has the same faults and procedure, at any call."""
        return _digest(trial.replay_key) == self.trial_digest

    def selects_trial(self, trial: AnyTrial) -> bool:
        """Return whether a trial has the same faults and procedure, at the same site."""
        return self.selects_faults(trial) and _digest(trial.site) == self.site_digest

    def selects_cause(self, cause: str) -> bool:
        """Return whether a weakness with this cause is the replayed one."""
        return _digest(cause) == self.cause_digest

    def selects_finding(self, finding: Finding) -> bool:
        """Return whether a finding is the replayed one, or has it as a variant."""
        return any(map(self.selects_cause, (finding.cause, *(variant.cause for variant in finding.variants))))
