"""ChaosEngines and ChaosSchedules of Litmus."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.imports.experiment import Experiment
from raftchaos.imports.foreign import Part
from raftchaos.imports.litmus_faults import EXPERIMENTS, nearest, usual_seconds
from raftchaos.imports.litmus_probes import probe
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.pods import labels_of, named, on_port, selected, share_of

Definitions = Mapping[str, Mapping[str, Any]]
"""The settings that ChaosExperiments have unless an engine says otherwise, by their names."""

_STARTS: Final = 180  # seconds that Litmus waits for pods to run
_DELETING: Final = ("pod-delete", "pod-kill", "kafka-broker-pod-failure")
"""Experiments that fail if the pods do not come back, also without a health check."""
_ALL_PODS: Final = ("pod-network-partition",)
"""Experiments that are done to all pods with the labels."""


def define(source: Part) -> Definitions:
    """What a ChaosExperiment says."""
    name, _ = named(source, "")
    definition = source.part("spec").part("definition")
    settings = definition.pairs("env")
    definition.ignore(NeverMatters.LITMUS_DEFINITION)
    source.ignore(NeverMatters.DESCRIPTION)
    return {name: {key: settings.take(key) for key in settings.names if key in settings}}


def translate(source: Part, definitions: Definitions) -> list[dict[str, Any]]:
    """A ChaosEngine as one experiment."""
    name, namespace = named(source, "litmus")
    experiment = Experiment(name)
    engine(experiment, source.part("spec"), namespace, 0.0, definitions)
    return experiment.documents(source)


def schedule(source: Part, definitions: Definitions) -> list[dict[str, Any]]:
    """A ChaosSchedule: the engine that it repeats."""
    name, namespace = named(source, "litmus")
    experiment, spec = Experiment(name), source.part("spec")
    times = spec.part("schedule")
    times.only("now", True, otherwise="without a schedule it runs when it is submitted")
    if once := times.part("once").text("executionTime"):
        experiment.spec["schedule"] = {"at": once.removesuffix("Z")}
    repeat = times.part("repeat")
    if repeat.names:
        chances = repeat.part("properties")
        chances.only("random", False, otherwise="it runs at fixed times; `meanSecondsBetween` draws them")
        chances.put("schedule", _every(chances if "minChaosInterval" in chances else repeat))
        chances.put("concurrencyPolicy", spec.take("concurrencyPolicy"))
        experiment.repeat(chances)
        hours, days = repeat.part("workHours").text("includedHours"), repeat.part("workDays").text("includedDays")
        experiment.spec["schedule"] = _within(experiment.spec["schedule"], hours, days.replace(" ", ""))
    repeat.lose("a schedule has no begin and no end: `raftchaos schedule suspend` stops it", "timeRange")
    spec.only("scheduleState", "active", otherwise="it is active once it is submitted; `suspend: true` lets it rest")
    engine(experiment, spec.part("engineTemplateSpec"), namespace, 0.0, definitions)
    return experiment.documents(source)


def _every(repeat: Part) -> str:
    """A cron line for the time between two runs: `2h`, or this many hours or minutes in a mapping."""
    if not isinstance(repeat.peek("minChaosInterval"), dict):
        return f"@every {repeat.text('minChaosInterval', default='24h')}"
    between = repeat.part("minChaosInterval")
    hour, minutes = between.part("hour"), between.part("minute").number("everyNthMinute")
    if minutes:
        return f"*/{minutes:g} * * * *"
    return f"{hour.number('minuteOfTheHour') or 0:g} */{hour.number('everyNthHour') or 1:g} * * *"


def _within(line: str, hours: str, days: str) -> str:
    """The same cron line, in these hours and on these days only."""
    minute, hour, day, month, weekday = line.split()
    if hours and hour.startswith("*"):
        hour = hours + hour[1:]
    elif hours:  # once a day
        hour = re.split("[-,]", hours)[0]
    return " ".join((minute, hour, *(("*", "*", days) if days else (day, month, weekday))))


def engine(experiment: Experiment, spec: Part, namespace: str, start: float, definitions: Definitions) -> float:
    """Adds what an engine does from `start` on. Returns when it ends."""
    app = _application(spec, namespace)
    spec.ignore(NeverMatters.LITMUS_ENGINE)
    spec.only("engineState", "active", otherwise="it is stopped there; here it runs when it is submitted")
    if spec.flag("annotationCheck"):
        spec.decide("the pods must allow faults by the label of raftchaos, not by that annotation", "annotationCheck")
    checked = spec.flag("defaultHealthCheck")
    for one in spec.parts("experiments"):
        name, inner = one.text("name"), one.part("spec")
        components = inner.part("components")
        components.ignore(NeverMatters.LITMUS_JOB)
        inner.ignore(NeverMatters.LITMUS_RANK)
        said, waits = components.pairs("env"), components.part("statusCheckTimeouts")
        waits.ignore(NeverMatters.LITMUS_CHECK)
        said.put("STATUS_CHECK_TIMEOUT", waits.take("timeout") or said.peek("STATUS_CHECK_TIMEOUT"))
        for setting, value in {
            **definitions.get(name, {}),
            **{key: value for key, value in app.items() if value},
        }.items():
            if setting not in said:
                said.put(setting, value)
        said.put("DEFAULT_HEALTH_CHECK", said.flag("DEFAULT_HEALTH_CHECK") or checked)
        experiment.steady_state += filter(None, (probe(part) for part in inner.parts("probe")))
        start = _experiment(experiment, one, name, said, start)
    return start


def _application(spec: Part, namespace: str) -> dict[str, str]:
    """The pods of an engine, as the settings that its experiments get. Of several selectors the others are lost."""
    about, selectors = spec.part("appinfo"), spec.part("selectors")
    if "appns" not in about and "applabel" not in about:
        if "pods" in selectors and (pods := selectors.parts("pods")):
            return {"APP_NAMESPACE": pods[0].text("namespace") or namespace, "TARGET_PODS": pods[0].text("names")}
        about.ignore(NeverMatters.LITMUS_OWNER)
        about = next(iter(selectors.parts("workloads")), about)
    about.ignore(NeverMatters.LITMUS_OWNER)
    return {
        "APP_NAMESPACE": about.text("appns", "namespace") or namespace,
        "APP_LABEL": about.text("applabel", "labels"),
    }


def _experiment(experiment: Experiment, one: Part, called: str, said: Part, start: float) -> float:
    alike = (known for known in EXPERIMENTS if known in called or known.endswith(f"-{called}"))  # k8-pod-delete
    name = called if called in EXPERIMENTS else next(alike, "")
    if not name:
        one.leave_out(f"{called} has no equivalent; the nearest is {nearest(called)}")
        said.approximate(f"the settings of {called} are lost with it")
        return start
    if name != called:
        one.decide(f"{called} was taken for {name}", "name")
    seconds = said.seconds("TOTAL_CHAOS_DURATION") or usual_seconds(name)
    pause = said.seconds("RAMP_TIME") or 0
    faults = EXPERIMENTS[name](said, seconds)
    said.ignore(NeverMatters.LITMUS_SETTINGS, NeverMatters.LITMUS_OWNER)
    _health_check(experiment, said, always=name in _DELETING)
    where = {"targetNodes": _nodes(one, said)} if name.startswith("node-") else _pods(one, name, said)
    if name.startswith("pod-http-"):
        faults = on_port(faults, where)
    said.only("SEQUENCE", "parallel", otherwise="all pods or nodes get the fault together, not one after another")
    said.only("RANDOMNESS", False, otherwise="the times between the faults are the same, not drawn")
    if name in ("disk-fill", "pod-io-stress"):
        one.decide(f"{name}: `path` must be that of a volume of the pods")
    for unread in said.names:
        said.lose(f"there is no setting {unread} here", unread)
    experiment.add(called, faults, start + pause, seconds, where)
    return start + pause + seconds + pause


def _health_check(experiment: Experiment, said: Part, *, always: bool) -> None:
    """The check that Litmus makes by itself: the pods of the application run before and afterwards."""
    labels = labels_of(said.peek("APP_LABEL"))
    if not said.flag("DEFAULT_HEALTH_CHECK") and not (always and labels):
        said.approximate("without a health check nothing waits for the pods", "STATUS_CHECK_TIMEOUT")
    elif labels:
        parameters = {"namespace": said.peek("APP_NAMESPACE"), "selector": labels}
        check = {"name": "the pods are ready", "type": "kubernetes", "parameters": parameters}
        check |= {"expect": {"notReadyAtMost": 0}, "during": ["before", "after"]}
        experiment.steady_state += [check] if check not in experiment.steady_state else []
        experiment.spec["recoverWithinSeconds"] = said.seconds("STATUS_CHECK_TIMEOUT") or _STARTS
    else:
        said.leave_out("the default health check needs the labels of pods: write a probe into `steadyState`")


def _pods(one: Part, name: str, said: Part) -> dict[str, Any]:
    namespace = said.text("APP_NAMESPACE")
    if names := said.texts("TARGET_PODS"):
        said.approximate("TARGET_PODS takes its place, there and here", "APP_LABEL", "PODS_AFFECTED_PERC", "NODE_LABEL")
        where: dict[str, Any] = {"targetPods": {"names": names, "namespace": namespace}}
    else:
        labels, share = said.text("APP_LABEL"), 100 if name in _ALL_PODS else said.number("PODS_AFFECTED_PERC")
        where = selected(one, labels, namespace, **(share_of(said, share, "PODS_AFFECTED_PERC") if share else {}))
        if not labels_of(labels):
            one.leave_out(f"{name}: `applabel` says no label: set it in `targetPods`")
        if on := labels_of(said.peek("NODE_LABEL")):
            said.take("NODE_LABEL")
            where["targetPods"]["nodeSelector"] = on
    if container := said.text("TARGET_CONTAINER"):
        where["targetPods"]["container"] = container
    return where


def _nodes(one: Part, said: Part) -> dict[str, Any]:
    said.take("APP_NAMESPACE")
    if names := said.texts("TARGET_NODES", "TARGET_NODE", "APP_NODE"):
        said.take("APP_LABEL")  # only the health check looks at it
        said.approximate("the nodes are named", "NODE_LABEL", "NODES_AFFECTED_PERC")
        return {"names": names}
    share, app = said.number("NODES_AFFECTED_PERC"), said.text("APP_LABEL")
    many = share_of(said, share, "NODES_AFFECTED_PERC") if share else {"count": 1}
    if labels := labels_of(said.peek("NODE_LABEL")):
        said.take("NODE_LABEL")
        return {"selector": labels, **many}
    one.decide(f"no node is named, so any is drawn{f', also one without pods of {app}' if app else ''}")
    return many
