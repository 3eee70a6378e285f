"""The deployment invariant check: the user's own `--verify` must still succeed after each start and stop."""

from __future__ import annotations

from raftchaos.experiments.results.scan_report import Severity
from raftchaos.scan.checks.framework.check import DeploymentCheck, Judgment, Weakness
from raftchaos.scan.history.deployments import DeploymentHistory
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_outcome, without_backticks


def judge(history: DeploymentHistory, settings: ScanSettings) -> Judgment:
    verification = history.verification
    if verification is None:
        return Gap.SERVICE_DOWN
    if verification.after.is_good or verification.gap:
        return verification.gap
    return Weakness(Severity.HIGH, history, history.trial.site.event)


def describe(finding: Finding, dependency: Dependency) -> Description:
    trial = without_backticks(finding.evidence.trial.name)
    return Description(
        title=f"Broken invariant in a deployment: {trial}",
        text=f'Your verification had succeeded until the trial "{trial}". '
        f"It then {describe_outcome(finding.evidence.verification.after)}.",
        fix="Put the writes that belong together into one transaction. Restore the data before you scan again.",
    )


CHECK = DeploymentCheck(
    name="deployment_invariant",
    summary="The command or URL of `--verify` succeeds after each start and stop.",
    judge=judge,
    describe=describe,
    needs_reproduction=False,
    judges_aftermath=True,
    judges_verification=True,
    required_option="--verify",
)
