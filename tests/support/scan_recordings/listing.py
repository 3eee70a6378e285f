"""Lists the judgments of a recording as text. Each line can be understood alone, as it appears in a diff."""

from collections import Counter, defaultdict
from collections.abc import Iterator

import msgspec

from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.model.cases import Exemption, Gap, NotApplicable
from raftchaos.scan.model.trials import Trial
from tests.support.scan_recordings.judgments import JudgedScan


def list_judgments(scan: JudgedScan) -> str:
    """Return the findings, weaknesses and notes in full, and a summary of the passes, the plans and the requests."""
    sections = {
        "Findings": list(_findings(scan)),
        "Weaknesses of single trials": sorted(set(_weaknesses(scan))),
        "Notes on trials that were not decided": sorted(_notes(scan)),
        "Other judgments": sorted(_other_judgments(scan)),
        "Plans": sorted(_plans(scan)),
        "Requests": list(_requests(scan)),
    }
    return "\n".join("\n".join([f"{title}:", *lines, ""]) for title, lines in sections.items() if lines)


def _findings(scan: JudgedScan) -> Iterator[str]:
    for finding in sorted(scan.findings(), key=lambda finding: finding.fingerprint):
        yield f"finding {finding.fingerprint} ({finding.severity}): {finding.description.title}"
        yield f"  evidence of {finding.fingerprint}: {_brief(msgspec.to_builtins(finding.evidence))}"
        yield from (f"  symptom of {finding.fingerprint}: {symptom}" for symptom in finding.symptom_fingerprints)
        yield from (f"  variant of {finding.fingerprint}: {variant.fingerprint}" for variant in finding.variants)


def _brief(data: object) -> str:
    """Return plain data without its empty and false fields, so that a new field with a default changes no listing."""
    if isinstance(data, dict):
        fields = ((name, value) for name, value in data.items() if value is not False and value not in (None, "", ()))
        return "{" + ", ".join(f"{name}: {_brief(value)}" for name, value in fields) + "}"
    if isinstance(data, list | tuple):
        return f"[{', '.join(map(_brief, data))}]"
    return f"{data:.3g}" if isinstance(data, float) else str(data)


def _weaknesses(scan: JudgedScan) -> Iterator[str]:
    for each in scan.weaknesses():
        blamed_call = "" if each.judgment.call is None else f" -> {each.judgment.call.name}"
        yield f"weakness {each.fingerprint} ({each.judgment.severity}) in {each.trial.name}{blamed_call}"


def _notes(scan: JudgedScan) -> Iterator[str]:
    for each in scan.results():
        if not isinstance(each.judgment, Weakness | NotApplicable | None):
            yield f"note {each.check.name}: {_code(each.judgment)} in {each.trial.name}"


def _other_judgments(scan: JudgedScan) -> Iterator[str]:
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for each in scan.results():
        if isinstance(each.judgment, NotApplicable | None):
            counts[each.check.name]["passed" if each.judgment is None else each.judgment.code] += 1
    return (f"judged {check}: {_counted(counter)}" for check, counter in counts.items())


def _plans(scan: JudgedScan) -> Iterator[str]:
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for check, item in scan.plans:
        counts[check]["trials" if isinstance(item, Trial) else _code(item)] += 1
    return (f"planned {check}: {_counted(counter)}" for check, counter in counts.items())


def _requests(scan: JudgedScan) -> Iterator[str]:
    for profile in scan.knowledge.working_profiles:
        effect = _counted(Counter({" ".join(write.key): write.count for write in profile.effect})) or "none"
        calls = f"{len(profile.calls)} regular and {len(profile.other_calls)} other calls"
        yield f"request {profile.name}: {calls}; effect: {effect}"


def _code(exemption: Exemption) -> str:
    return exemption.value if isinstance(exemption, Gap) else exemption.code


def _counted(counter: Counter[str]) -> str:
    return ", ".join(f"{count} {name}" for name, count in sorted(counter.items()))
