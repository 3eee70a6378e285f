"""The catalog of faults, as `raftchaos fault types` prints it."""

from __future__ import annotations

from raftchaos.cli.output import plain, show, table, value_words
from raftchaos.faults import needs
from raftchaos.model.described import as_data, grouped
from raftchaos.model.faults import FAULTS
from raftchaos.model.scenarios import BUILT_IN, SUMMARIES
from raftchaos.records.record import to_plain


def list_types(output: str) -> None:
    """Print all fault types and built-in scenarios."""
    unsupported_reasons = {name: needs.why_not(fault.needs) for name, fault in FAULTS.items()}
    faults = table("users see", "fault", "kind", "here", "what it does")
    previous_symptom = ""
    for fault in grouped(FAULTS.values()):
        symptom = fault.shows if fault.shows != previous_symptom else ""
        previous_symptom = fault.shows
        faults.add_row(
            symptom, fault.type, fault.kind, "no" if unsupported_reasons[fault.type] else "yes", plain(fault.summary)
        )
    scenarios = table("scenario", "faults", "summary")
    for name, scenario_faults in BUILT_IN.items():
        scenarios.add_row(
            name, ", ".join(scenario_fault.type for scenario_fault in scenario_faults), plain(SUMMARIES.get(name))
        )
    data = {
        "faults": [{**as_data(fault), "whyNot": unsupported_reasons[fault.type] or ""} for fault in FAULTS.values()],
        "scenarios": [
            {
                "name": name,
                "summary": SUMMARIES.get(name),
                "faults": [to_plain(scenario_fault) for scenario_fault in scenario_faults],
            }
            for name, scenario_faults in BUILT_IN.items()
        ],
    }
    hint = "`raftchaos fault types NAME` shows the parameters of a fault type, and what this machine lacks for it"
    show(output, data, faults, scenarios, hint)


def show_type(name: str, output: str) -> None:
    """Print one fault type with its parameters and requirements."""
    fault = FAULTS[name]
    data = {**as_data(fault), "whyNot": needs.why_not(fault.needs) or ""}
    rows = table("parameter", "default", "meaning")
    for parameter in data["parameters"]:
        default = "required" if parameter["required"] else value_words(parameter["default"])
        rows.add_row(parameter["name"], plain(default), plain(parameter["description"]))
    lines = [f"[bold]{name}[/] ({data['kind']}): {plain(data['summary'])}"]
    for need in fault.needs:
        requirement = needs.NEEDS[need]
        missing = needs.lacks(need)
        availability = f"[red]{plain(missing)}[/] ({plain(requirement.how)})" if missing else "here"
        lines.append(f"needs {plain(requirement.meaning)}: {availability}")
    if fault.protocol:
        lines.append(f"works on {plain(fault.protocol)} streams")
    if fault.kind == "continuous":
        lines.append(f"is reverted within {fault.revert_seconds:g} s")
    show(output, data, "\n".join(lines), rows)
