"""Conversion between the `spec` of a ChaosSuite and what the cluster stores of it, in both directions."""

import json
import shlex
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final
lazy from zoneinfo import ZoneInfo

from msgspec.structs import replace

from raftchaos.common.records.record import to_plain
from raftchaos.common.schema.secrets import SECRET_ARGUMENTS, redact_secrets
from raftchaos.experiments.schedules import SuiteSchedule
from raftchaos.experiments.spec.checks import SuiteCheck
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.experiments.spec.schedule import ScheduleSpec
from raftchaos.experiments.spec.suite import SkippedCells, SuiteService, SuiteSpec, split_command
from raftchaos.experiments.suite_plan import CellEvent, CellSelector, CheckSettings, ServiceSettings, SuitePlan
from raftchaos.experiments.suites import ResolvedSuite, SavedSuite
from raftchaos.faults.spec.traffic_access import Consent

_FIELDS_AS_WRITTEN: Final = ("application", "instance", "audit")


def resolve_plan(spec: SuiteSpec, data: Mapping[str, Any], namespace: str | None) -> SuitePlan:
    """Return the plan of a valid spec. `data` is that spec as the user has written it."""
    services = None
    if spec.services is not None:
        written = zip(spec.services.items(), data["services"].values(), strict=True)
        services = tuple(_resolve_service(name, service, fields or {}) for (name, service), fields in written)
    return SuitePlan(
        services=services,
        allow=tuple(map(Consent, spec.allow)),
        checks=tuple(map(_resolve_check, spec.checks, data.get("checks") or (), strict=True)),
        never=tuple(spec.never),
        skip=tuple(map(_resolve_selector, spec.skip)),
        accepted=tuple(map(_resolve_selector, spec.accepted)),
        outage_seconds=spec.outage_seconds,
        max_result_age_days=spec.max_result_age_days,
        namespace=namespace or "",
    )


def _resolve_check(check: SuiteCheck, data: Mapping[str, Any]) -> CheckSettings:
    return CheckSettings.of({**data, "node": check.node})


def _resolve_service(name: str, service: SuiteService, data: Mapping[str, Any]) -> ServiceSettings:
    texts = {key: json.dumps(data[key], separators=(",", ":")) for key in _FIELDS_AS_WRITTEN if data.get(key)}
    return ServiceSettings(
        name=name,
        dependencies=tuple(service.dependencies),
        optional=tuple(service.optional),
        http=tuple(service.http),
        allow=tuple(map(Consent, service.allow)),
        objectives=tuple(service.objectives),
        dns_names=service.dns_names,
        restart_commands=service.restart_commands,
        outage_seconds=service.outage_seconds,
        fault_seconds=service.fault_seconds,
        **texts,
    )


def _resolve_selector(cells: SkippedCells) -> CellSelector:
    return CellSelector(
        service=cells.service,
        dependency=cells.dependency,
        event=None if cells.event is None else CellEvent(cells.event),
        reason=None if cells.reason is None else " ".join(cells.reason.split()),
    )


def suite_document(saved: SavedSuite) -> dict[str, Any]:
    """Return a ChaosSuite that changes nothing if it replaces a saved suite. It has no handwritten experiment."""
    suite = saved.suite
    plan = suite.plan
    stored_fields = to_plain(plan)
    allowed = dict.fromkeys([*plan.allow, *([Consent.RESTART_SERVICE] if suite.may_restart_services else [])])
    fields = {
        "description": suite.description or None,
        "schedule": None if saved.schedule is None else _schedule_fields(saved.schedule),
        "windowSeconds": _whole(suite.window_seconds),
        "maxResultAgeDays": stored_fields.get("maxResultAgeDays"),
        "allow": [consent.value for consent in allowed] or None,
        "checks": [check.as_written() for check in plan.checks] or None,
        "outageSeconds": plan.outage_seconds,
        "services": None if plan.services is None else {each.name: service_fields(each) for each in plan.services},
        **{key: stored_fields.get(key) for key in ("never", "skip", "accepted")},
        "known": None if suite.known is None else [_without_nulls(to_plain(part)) for part in suite.known],
        "savedExperiments": [experiment.name for experiment in suite.experiments] or None,
    }
    metadata = _without_nulls({"name": suite.name, "namespace": plan.namespace or None})
    document = {"apiVersion": API_VERSION, "kind": "ChaosSuite", "metadata": metadata, "spec": _without_nulls(fields)}
    with_lists: dict[str, Any] = json.loads(json.dumps(document))
    return with_lists


def service_fields(settings: ServiceSettings) -> dict[str, Any]:
    """Return a service's entry in the `services` of a ChaosSuite."""
    fields = json.loads(json.dumps(to_plain(settings)))
    del fields["name"]
    return {key: json.loads(value) if key in _FIELDS_AS_WRITTEN else value for key, value in fields.items()}


def without_credentials(suite: ResolvedSuite) -> ResolvedSuite:
    """Return a suite whose plan hides what the view of a task hides: queries, headers, forms and arguments."""
    plan = suite.plan
    checks = tuple(CheckSettings.of(redact_secrets(SuiteCheck, check.as_written())) for check in plan.checks)
    services = None if plan.services is None else tuple(map(_redact_service, plan.services))
    return replace(suite, plan=replace(plan, checks=checks, services=services))


def _redact_service(settings: ServiceSettings) -> ServiceSettings:
    fields = redact_secrets(SuiteService, service_fields(settings))
    commands = {
        name: shlex.join(SECRET_ARGUMENTS.redact(split_command(command) or ()))
        for name, command in settings.restart_commands.items()
    }
    texts = {key: json.dumps(fields[key]) for key in _FIELDS_AS_WRITTEN if key in fields}
    return replace(settings, restart_commands=commands, **texts)


def _schedule_fields(schedule: SuiteSchedule) -> dict[str, Any]:
    """Return the fields of a schedule that differ from the defaults. A suspension is no part of the definition."""
    timing = schedule.timing
    moment = datetime.fromtimestamp(timing.at_ms / 1000, ZoneInfo(timing.time_zone))
    spec = ScheduleSpec(
        cron=timing.cron or None,
        at=moment.isoformat() if timing.at_ms else None,
        mean_seconds_between=_whole(timing.mean_seconds or None),
        window=timing.window or None,
        time_zone=timing.time_zone,
        starting_deadline_seconds=schedule.starting_deadline_seconds,
        run_despite_warnings=schedule.run_despite_warnings,
        history_limit=schedule.history_limit,
    )
    defaults = ScheduleSpec().to_document()
    return {key: value for key, value in spec.to_document().items() if value != defaults.get(key)}


def _whole(seconds: float | None) -> float | None:
    """Return a number as people write it: 7200 and not 7200.0."""
    return int(seconds) if seconds is not None and seconds.is_integer() else seconds


def _without_nulls(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in fields.items() if value is not None}
