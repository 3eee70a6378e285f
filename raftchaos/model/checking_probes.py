"""Validation and resolution of probes, hooks and assertions.

Each probe type has models for `parameters` and `expect`, which validate them and supply the defaults. Further checks
reject settings with which a probe could never reach a result.
"""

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

_HOOK_AGAIN: Final = 5.0
Said = Mapping[str, Mapping[str, Any]]
"""The `parameters` and `expect` of a probe, including all defaults."""


_UNEVEN: Final = 5  # Real requests arrive unevenly.


def probe_says(context: Use, probe: Mapping[str, Any]) -> Said | None:
    """Validate the `parameters` and `expect` of the raw probe or hook at `context.path`.

    Return None if they are invalid, or if the probe has a structural error, which structural validation reports.
    """
    type_ = probe.get("type")
    if not isinstance(type_, str) or type_ not in PROBES:
        return None
    probe = in_one_place(probe)
    arguments: dict[str, Mapping[str, Any]] = {}
    problem_count = len(context.problems.found)
    for section, model_class in (("parameters", declared(type_).parameters), ("expect", declared(type_).expect)):
        raw = probe.get(section, {})
        path = (*context.path, section)
        if not isinstance(raw, Mapping):
            return None
        body_key = "body" if section == "parameters" else None
        model = fitted(model_class, with_values(context, path, raw, body_key), context.tell, path)
        if model is not None:
            arguments[section] = model.complete()
            are_plain(context, path, arguments[section])
    is_complete = len(arguments) == 2  # A section with a failed expression adds no new problem.
    return arguments if is_complete and len(context.problems.found) == problem_count else None


def resolved_probe(model: Probe, arguments: Said) -> ResolvedProbe:
    """Return a probe in the form that the replicated log stores."""
    return ResolvedProbe(
        name=model.name,
        type=model.type,
        parameters=arguments["parameters"],
        expect=arguments["expect"],
        during=tuple(phase for phase in Phase if phase in model.during),
        asked_by=rule_of(model.from_),
        interval_seconds=model.interval_seconds,
        timeout_seconds=model.timeout_seconds,
        hiccup_seconds=model.hiccup_seconds,
        failure_threshold=model.failure_threshold,
        success_threshold=model.success_threshold,
    )


def resolved_hook(model: Hook, arguments: Said) -> ResolvedHook:
    """Return a hook in the form that the replicated log stores: as a probe that is repeated until it gets a result."""
    probe = ResolvedProbe(
        name=model.name,
        type=model.type,
        parameters=arguments["parameters"],
        expect=arguments["expect"],
        interval_seconds=_HOOK_AGAIN,
        timeout_seconds=model.timeout_seconds,
    )
    return ResolvedHook(tuple(at for at in HookAt if at in model.at), probe)


def check_load(context: Use, probe: ResolvedProbe, loads: Sequence[str]) -> None:
    """Check that the load to which a traffic probe refers exists."""
    name = probe.parameters.get("load")
    if probe.type == "traffic" and name is not None and name not in loads:
        violation = UnknownReference(
            tuple(loads), "" if loads else "the name of a load, and this orchestration has none"
        )
        context.problems.add(context.origin, (*context.path, "parameters", "load"), shown(name), violation, word=name)


def shortest_stage(probe: ResolvedProbe) -> float:
    """Return the minimum duration of a search stage in which this probe can determine whether the service survives."""
    # The margin is needed because the tolerated burst is measured from the first sample to the last.
    return probe.hiccup_seconds + (_UNEVEN if probe.type == "traffic" else 2 * probe.interval_seconds)


def check_thresholds(context: Use, probe: ResolvedProbe, steps: Sequence[ResolvedStep], recover_within: float) -> None:
    """Report timings with which a probe could never reach a result.

    These are a latency threshold above the timeout, a step that ends before it can be evaluated, and a
    `successThreshold` that takes longer than the time allowed for recovery.
    """
    max_latency_ms = probe.expect.get("belowMs")
    timeout = probe.timeout_seconds
    if max_latency_ms is not None and max_latency_ms > 1000 * timeout:
        actual = f"{max_latency_ms:g}, and a timeout of {1000 * timeout:g} ms"
        context.problems.add(
            context.origin,
            (*context.path, "expect", "belowMs"),
            actual,
            FieldConflict("a timeoutSeconds of no less than that"),
        )
    is_traffic_probe = probe.type == "traffic"
    needed_seconds = shortest_stage(probe)
    shortest_stage_seconds = min(
        (step.duration_seconds for step in steps if step.stage is not None), default=needed_seconds
    )
    if Phase.CHAOS in probe.during and shortest_stage_seconds < needed_seconds:
        actual = (
            f"{probe.hiccup_seconds}, and stages of {shortest_stage_seconds:g} s: "
            "too short to show what the service survives"
        )
        expected = f"fewer seconds, or stages of at least {needed_seconds:g} s"
        context.problems.add(context.origin, (*context.path, "hiccupSeconds"), actual, FieldConflict(expected))
    interval = probe.interval_seconds
    shortest_step_seconds = min((step.duration_seconds for step in steps if step.lasts), default=interval)
    if Phase.CHAOS in probe.during and not is_traffic_probe and shortest_step_seconds < interval:
        actual = (
            f"{interval:g}, and a step of {shortest_step_seconds:g} s: too short to see whether the service survives it"
        )
        expected = f"fewer seconds, or steps of at least {2 * interval:g} s"
        context.problems.add(context.origin, (*context.path, "intervalSeconds"), actual, FieldConflict(expected))
    recovery_seconds = probe.success_threshold * interval
    if Phase.AFTER in probe.during and not is_traffic_probe and recovery_seconds > recover_within:
        actual = (
            f"{probe.success_threshold}, which takes {recovery_seconds:g} s at this interval, "
            f"and recoverWithinSeconds is {recover_within:g} s"
        )
        context.problems.add(
            context.origin,
            (*context.path, "successThreshold"),
            actual,
            FieldConflict("a lower successThreshold, or a shorter interval"),
        )
