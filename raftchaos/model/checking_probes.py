"""Checks the probes of a steady state: the type of probe checks what each asks and expects, and adds the defaults."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftchaos.model.checking_faults import Use, are_plain, with_values
from raftchaos.model.fitting import fitted
from raftchaos.model.hooks import Hook
from raftchaos.model.probes import PROBES, declared
from raftchaos.model.problems import shown
from raftchaos.model.resolved import HookAt, Phase, ResolvedHook, ResolvedProbe, ResolvedStep
from raftchaos.model.steady_state import Probe, in_one_place, rule_of
from raftchaos.model.violations import FieldConflict, UnknownReference

_HOOK_AGAIN: Final = 5.0  # seconds between two attempts
Said = Mapping[str, Mapping[str, Any]]
"""`parameters` and `expect` of a probe with all their defaults."""


_UNEVEN: Final = 5  # seconds


def probe_says(use: Use, probe: Mapping[str, Any]) -> Said | None:
    """What a probe asks and expects, `use.path` being that of the probe. None if there is a problem, or its form is
    wrong, which is told elsewhere."""
    type_ = probe.get("type")
    if not isinstance(type_, str) or type_ not in PROBES:
        return None
    probe = in_one_place(probe)
    said: dict[str, Mapping[str, Any]] = {}
    before = len(use.problems.found)
    for part, kind in (("parameters", declared(type_).parameters), ("expect", declared(type_).expect)):
        written = probe.get(part, {})
        path = (*use.path, part)
        if not isinstance(written, Mapping):
            return None
        message = "body" if part == "parameters" else None
        found = fitted(kind, with_values(use, path, written, message), use.tell, path)
        if found is not None:
            said[part] = found.complete()
            are_plain(use, path, said[part])
    complete = len(said) == 2  # a part that is wrong for an expression was told with that
    return said if complete and len(use.problems.found) == before else None


def resolved_probe(model: Probe, said: Said) -> ResolvedProbe:
    """As the log carries it."""
    return ResolvedProbe(
        name=model.name,
        type=model.type,
        parameters=said["parameters"],
        expect=said["expect"],
        during=tuple(phase for phase in Phase if phase in model.during),
        asked_by=rule_of(model.from_),
        interval_seconds=model.interval_seconds,
        timeout_seconds=model.timeout_seconds,
        hiccup_seconds=model.hiccup_seconds,
        failure_threshold=model.failure_threshold,
        success_threshold=model.success_threshold,
    )


def resolved_hook(model: Hook, said: Said) -> ResolvedHook:
    """As the log carries it: a probe that is asked until it is answered."""
    asks = ResolvedProbe(
        name=model.name,
        type=model.type,
        parameters=said["parameters"],
        expect=said["expect"],
        interval_seconds=_HOOK_AGAIN,
        timeout_seconds=model.timeout_seconds,
    )
    return ResolvedHook(tuple(at for at in HookAt if at in model.at), asks)


def check_load(use: Use, probe: ResolvedProbe, loads: Sequence[str]) -> None:
    """Notes a load that the orchestration does not have."""
    name = probe.parameters.get("load")
    if probe.type == "traffic" and name is not None and name not in loads:
        violation = UnknownReference(
            tuple(loads), "" if loads else "the name of a load, and this orchestration has none"
        )
        use.problems.add(use.origin, (*use.path, "parameters", "load"), shown(name), violation, word=name)


def shortest_stage(probe: ResolvedProbe) -> float:
    """Seconds that a stage must last, so that this probe can tell whether the service survives it."""
    # from the first answer to the last one; requests come unevenly
    return probe.hiccup_seconds + (_UNEVEN if probe.type == "traffic" else 2 * probe.interval_seconds)


def check_thresholds(use: Use, probe: ResolvedProbe, steps: Sequence[ResolvedStep], recover_within: float) -> None:
    """Notes what a probe could never tell: an answer slower than its timeout, a step that ends before
    anybody knows what came of it, a recovery that takes longer than it may."""
    below = probe.expect.get("belowMs")
    timeout = probe.timeout_seconds
    if below is not None and below > 1000 * timeout:
        found = f"{below:g}, and an answer that is waited for {1000 * timeout:g} ms"
        use.problems.add(
            use.origin, (*use.path, "expect", "belowMs"), found, FieldConflict("a timeoutSeconds of no less than that")
        )
    traffic = probe.type == "traffic"
    needed = shortest_stage(probe)
    shortest = min((step.duration_seconds for step in steps if step.stage is not None), default=needed)
    if Phase.CHAOS in probe.during and shortest < needed:
        found = f"{probe.hiccup_seconds}, and stages of {shortest:g} s: too short to show what the service survives"
        expected = f"fewer seconds, or stages of at least {needed:g} s"
        use.problems.add(use.origin, (*use.path, "hiccupSeconds"), found, FieldConflict(expected))
    interval = probe.interval_seconds
    shortest = min((step.duration_seconds for step in steps if step.lasts), default=interval)
    if Phase.CHAOS in probe.during and not traffic and shortest < interval:
        found = f"{interval:g}, and a step of {shortest:g} s: too short to see whether the service survives it"
        expected = f"fewer seconds, or steps of at least {2 * interval:g} s"
        use.problems.add(use.origin, (*use.path, "intervalSeconds"), found, FieldConflict(expected))
    lasts = probe.success_threshold * interval
    if Phase.AFTER in probe.during and not traffic and lasts > recover_within:
        found = f"{probe.success_threshold}, which takes {lasts:g} s at this interval, and recoverWithinSeconds is "
        found += f"{recover_within:g} s"
        use.problems.add(
            use.origin, (*use.path, "successThreshold"), found, FieldConflict("fewer answers, or a shorter interval")
        )
