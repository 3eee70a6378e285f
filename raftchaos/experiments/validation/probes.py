"""Validation and resolution of probes, hooks and assertions.

A step with `bisect` tries a fault at several strengths, and expands into one stage per strength.

Each probe type has model classes that validate `parameters` and `expect` and supply their defaults. Further checks
reject settings with which a probe could never reach a result. A hook is validated and stored like a probe.

Assertions are checked against the experiment's probes and steps. An assertion is rejected if the experiment could never
show whether it holds.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final
from urllib.parse import urlsplit

from raftchaos.common.network.address import is_loopback
from raftchaos.common.schema.errors import format_value
from raftchaos.common.schema.validator import parse_model
from raftchaos.common.schema.violations import FieldConflict, UnknownReference
from raftchaos.experiments.resolved import AssertionKind, HookAt, ResolvedAssertion, ResolvedHook, ResolvedOrchestration
from raftchaos.experiments.spec.assertions import SUBJECT_FIELDS
from raftchaos.experiments.spec.hooks import Hook
from raftchaos.experiments.spec.steady_state import Probe, resolve_source_nodes
from raftchaos.experiments.validation.faults import ValidationContext, check_serializable, reject_nulls_and_references
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.probes.catalog import PROBES, probe_type
from raftchaos.probes.catalog.base import DEFAULT_ERROR_SHARE, EvidenceSource, PolledExpected, ProbeType
from raftchaos.probes.catalog.http_requests import FIELDS_WITH_SECRETS
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe
lazy from raftchaos.probes.catalog import traffic

_DEFAULT_INTERVAL_SECONDS: Final = 1.0
# By the rule of three, this many good checks rule out the default share of errors with 95% confidence.
_CONCLUSIVE_CHECKS: Final = 3 / DEFAULT_ERROR_SHARE
_HOOK_RETRY_SECONDS: Final = 5.0
# The timeout of a probe until one is derived from its baseline. A language model may need this long for an answer.
_BASELINE_TIMEOUT_SECONDS: Final = 30.0
# The extra time that a traffic probe needs, because real requests arrive unevenly.
_TRAFFIC_MARGIN_SECONDS: Final = 5
_BREAKER_SILENCE_SECONDS: Final = 5  # An open circuit breaker is recognized after this long without a request.
ProbeArguments = Mapping[str, Mapping[str, Any]]
"""The `parameters` and `expect` of a probe, including all defaults."""


def parse_probe_arguments(context: ValidationContext, probe: Mapping[str, Any]) -> ProbeArguments | None:
    """Validate the `parameters` and `expect` of the unparsed probe or hook at `context.path`.

    Return None if either section is invalid. Also return None if the probe's type is unknown or a section is not a
    mapping. Those two errors are reported when the document is validated against its model class.
    """
    if probe.get("objective") is not None:
        # The rest comes from the objective, when the task is submitted.
        expect = parse_model(PolledExpected, probe.get("expect", {}), context.report, (*context.path, "expect"))
        return None if expect is None else {"parameters": {}, "expect": expect.to_document()}
    type_ = probe.get("type")
    if not isinstance(type_, str) or type_ not in PROBES:
        return None
    arguments: dict[str, Mapping[str, Any]] = {}
    initial_problem_count = len(context.problems.recorded)
    for section, model_class in (("parameters", probe_type(type_).parameters), ("expect", probe_type(type_).expect)):
        raw_section = probe.get(section, {})
        path = (*context.path, section)
        if not isinstance(raw_section, Mapping):
            return None
        body_key = "body" if section == "parameters" else None
        secret_keys = FIELDS_WITH_SECRETS if section == "parameters" else ()
        accepted_fields = reject_nulls_and_references(context, path, raw_section, body_key, secret_keys)
        model = parse_model(model_class, accepted_fields, context.report, path)
        if model is not None:
            arguments[section] = model.to_document()
            check_serializable(context, path, arguments[section])
    # `arguments` lacks a section if a `{{ ... }}` expression in that section could not be evaluated. That problem was
    # reported before this call, so comparing the problem counts does not detect it.
    is_complete = len(arguments) == 2
    return arguments if is_complete and len(context.problems.recorded) == initial_problem_count else None


def may_hide_scattered_errors(step: ResolvedStep) -> bool:
    """Return whether a step affects calls at random, and is so short that regular checks could miss its errors."""
    is_short = step.duration_seconds < _CONCLUSIVE_CHECKS * _DEFAULT_INTERVAL_SECONDS
    return is_short and step.affects_calls_at_random


def resolve_probe(
    model: Probe, arguments: ProbeArguments, *, request_rate_matters: bool, expects_scattered_errors: bool
) -> ResolvedProbe:
    """Return a probe in the form that the replicated log stores.

    Args:
        request_rate_matters: Whether more requests would change what the experiment does or measures.
        expects_scattered_errors: Whether `may_hide_scattered_errors` holds for any step.
    """
    parameters = arguments["parameters"]
    traits = probe_type(model.type)
    allows_extra_checks = traits.only_reads(parameters) and model.interval_seconds is None and not request_rate_matters
    return ResolvedProbe(
        name=model.name,
        type=model.type,
        parameters=arguments["parameters"],
        expect=arguments["expect"],
        during=tuple(phase for phase in ProbePhase if phase in model.during),
        source_nodes=resolve_source_nodes(model.from_ or "one"),
        calls_loopback=model.from_ is None and _has_loopback_address(traits, parameters),
        timeout_seconds=_BASELINE_TIMEOUT_SECONDS if model.timeout_seconds == "baseline" else model.timeout_seconds,
        derives_timeout=model.timeout_seconds == "baseline",
        interval_seconds=model.interval_seconds or _DEFAULT_INTERVAL_SECONDS,
        allows_extra_checks=allows_extra_checks,
        expects_scattered_errors=allows_extra_checks and expects_scattered_errors,
        max_outage_seconds=model.max_outage_seconds,
        failure_threshold=model.failure_threshold,
        success_threshold=model.success_threshold,
        objective=model.objective,
    )


def _has_loopback_address(traits: ProbeType, parameters: Mapping[str, Any]) -> bool:
    """Return whether a probe calls the service at an address that means something else on each host."""
    if traits.source is not EvidenceSource.REQUEST:
        return False
    url = parameters.get("url") or f"//{parameters.get('address', '')}"
    return is_loopback(urlsplit(url).hostname or "")


def recovery_checks(load_names: Sequence[str], probes: Sequence[ResolvedProbe]) -> Iterator[ResolvedProbe]:
    """Yield a traffic probe for each load that none of `probes` observes after the faults.

    The probe requires that the load's requests, including the writes of a write audit, succeed before the first fault
    and again after the last one. They may fail in between.
    """
    observed_loads = {
        probe.parameters.get("load") for probe in probes if probe.counts_traffic and ProbePhase.AFTER in probe.during
    }
    probe_names = {probe.name for probe in probes}
    for number, load_name in enumerate(load_names, start=1):
        if load_name in observed_loads:
            continue
        yield ResolvedProbe(
            # A name in a document cannot contain a slash, so the second form is always unique.
            name=load_name if load_name not in probe_names else f"load/{number}",
            type=traffic.PROBE.type,
            parameters={"load": load_name},
            expect={"maxErrorRate": DEFAULT_ERROR_SHARE},
            during=(ProbePhase.BEFORE, ProbePhase.AFTER),
            is_recovery_check=True,
        )


def resolve_hook(model: Hook, arguments: ProbeArguments) -> ResolvedHook:
    """Return a hook in the form that the replicated log stores: as a probe that is repeated until it gets a result."""
    probe = ResolvedProbe(
        name=model.name,
        type=model.type,
        parameters=arguments["parameters"],
        expect=arguments["expect"],
        interval_seconds=_HOOK_RETRY_SECONDS,
        timeout_seconds=model.timeout_seconds,
    )
    return ResolvedHook(tuple(at for at in HookAt if at in model.at), probe)


def check_load_reference(context: ValidationContext, probe: ResolvedProbe, loads: Sequence[str]) -> None:
    """Check that a traffic probe refers to an existing load (requests that raftchaos itself sends)."""
    name = probe.parameters.get("load")
    if probe.counts_traffic and name is not None and name not in loads:
        violation = UnknownReference(
            tuple(loads), "" if loads else "the name of a load, but this orchestration has none"
        )
        context.problems.add(
            context.origin, (*context.path, "parameters", "load"), format_value(name), violation, word=name
        )


def _min_stage_seconds(probe: ResolvedProbe) -> float:
    """Return how long a stage must last for this probe to determine whether the service survives it."""
    # A burst is measured from its first failed sample to its last, so detecting a longer one takes extra time.
    return probe.max_outage_seconds + (_TRAFFIC_MARGIN_SECONDS if probe.counts_traffic else 2 * probe.interval_seconds)


def check_thresholds(
    context: ValidationContext, probe: ResolvedProbe, steps: Sequence[ResolvedStep], recovery_timeout_seconds: float
) -> None:
    """Report timing settings with which a probe could never reach a result.

    There are four cases: a `service` probe lacks its baseline or its recovery, the latency threshold exceeds the
    timeout, a step is too short to be evaluated, or `successThreshold` consecutive checks take longer than the time
    allowed for recovery.
    """
    if probe.watches_service and not {ProbePhase.BEFORE, ProbePhase.AFTER}.issubset(probe.during):
        expected = "before and after, because a service probe compares the two"
        context.problems.add(
            context.origin, (*context.path, "during"), ", ".join(probe.during), FieldConflict(expected)
        )
    max_latency_ms = probe.expect.get("maxLatencyMs")
    timeout = probe.timeout_seconds
    if max_latency_ms is not None and max_latency_ms > 1000 * timeout:
        actual = f"{max_latency_ms:g}, but the timeout is {1000 * timeout:g} ms"
        context.problems.add(
            context.origin,
            (*context.path, "expect", "maxLatencyMs"),
            actual,
            FieldConflict("a timeoutSeconds that is at least as long as maxLatencyMs"),
        )
    needed_seconds = _min_stage_seconds(probe)
    shortest_stage_seconds = min(
        (step.duration_seconds for step in steps if step.stage is not None), default=needed_seconds
    )
    if ProbePhase.CHAOS in probe.during and shortest_stage_seconds < needed_seconds:
        actual = (
            f"{probe.max_outage_seconds}, but a stage lasts only {shortest_stage_seconds:g} s: "
            "too short to show what the service survives"
        )
        expected = f"a smaller maxOutageSeconds, or stages of at least {needed_seconds:g} s"
        context.problems.add(context.origin, (*context.path, "maxOutageSeconds"), actual, FieldConflict(expected))
    interval = probe.interval_seconds
    shortest_step_seconds = min((step.duration_seconds for step in steps if step.runs_full_duration), default=interval)
    if ProbePhase.CHAOS in probe.during and not probe.counts_traffic and shortest_step_seconds < interval:
        actual = (
            f"{interval:g}, but a step lasts only {shortest_step_seconds:g} s: too short to see whether the "
            "service survives it"
        )
        expected = f"a shorter interval, or steps of at least {2 * interval:g} s"
        context.problems.add(context.origin, (*context.path, "intervalSeconds"), actual, FieldConflict(expected))
    recovery_seconds = probe.success_threshold * interval
    if ProbePhase.AFTER in probe.during and not probe.counts_traffic and recovery_seconds > recovery_timeout_seconds:
        actual = (
            f"{probe.success_threshold}, which takes {recovery_seconds:g} s at this interval, "
            f"but recoveryTimeoutSeconds is {recovery_timeout_seconds:g} s"
        )
        context.problems.add(
            context.origin,
            (*context.path, "successThreshold"),
            actual,
            FieldConflict("a lower successThreshold, or a shorter interval"),
        )


def check_assertion(
    context: ValidationContext,
    assertion: ResolvedAssertion,
    experiment: ResolvedOrchestration,
    probe_names: Sequence[str],
) -> None:
    """Report an assertion that the experiment could neither confirm nor refute.

    `probe_names` lists the probes that the document declares.
    """
    total_seconds = sum(step.delay_before_seconds + step.duration_seconds for step in experiment.steps)
    needed_seconds = {
        AssertionKind.MAX_DETECTION_SECONDS: assertion.threshold,
        AssertionKind.MAX_BREAKER_TRIP_SECONDS: assertion.threshold + _BREAKER_SILENCE_SECONDS,
    }.get(assertion.kind, 0.0)
    if needed_seconds > total_seconds:
        actual = f"{assertion.threshold:g}, but the steps take only {total_seconds:g} s"
        context.problems.add(
            context.origin,
            (*context.path, str(assertion.kind)),
            actual,
            FieldConflict(f"steps of at least {needed_seconds:g} s"),
        )
    if SUBJECT_FIELDS[assertion.kind] != "probe":
        return
    probe = next(
        (probe for probe in experiment.steady_state if probe.name == assertion.subject and probe.name in probe_names),
        None,
    )
    field = "probe"
    actual = ""
    expected = ""
    if probe is None:
        violation = UnknownReference(
            tuple(probe_names), "" if probe_names else "the name of a probe, but steadyState has none"
        )
        context.problems.add(
            context.origin, (*context.path, field), format_value(assertion.subject), violation, word=assertion.subject
        )
        return
    is_passive = probe.traits.source is EvidenceSource.OWN_MEASUREMENTS
    if assertion.kind is AssertionKind.MAX_DETECTION_SECONDS and is_passive:
        actual = f"a probe of the type {probe.type}"
        expected = "an active probe, such as alert or http"
    elif assertion.kind is AssertionKind.MAX_DETECTION_SECONDS and ProbePhase.CHAOS in probe.during:
        actual = "a probe that aborts the task when it detects a fault"
        expected = "`during: [before, after]` or `during: [before]` in this probe"
    elif assertion.kind is AssertionKind.MAX_RECOVERY_SECONDS and ProbePhase.AFTER not in probe.during:
        actual = "a probe that need not hold after the faults"
        expected = "`after` in the `during` of this probe"
    elif (
        assertion.kind is AssertionKind.MAX_RECOVERY_SECONDS
        and assertion.threshold > experiment.recovery_timeout_seconds
    ):
        field = str(assertion.kind)
        expected = f"at most recoveryTimeoutSeconds, which is {experiment.recovery_timeout_seconds:g}"
        actual = f"{assertion.threshold:g}"
    if actual:
        context.problems.add(context.origin, (*context.path, field), actual, FieldConflict(expected))
