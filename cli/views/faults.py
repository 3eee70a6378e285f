"""The catalog of faults, as `raftchaos fault types` prints it.

A fault's *symptom* is what the users of a service would notice, and its `needs` are the names of the capabilities that
a machine must have to inject it. In the output, "here" means that this machine supports a fault or has a capability.
"""

from raftchaos.cli.views.output import escape, format_value, show, table
from raftchaos.common.records.record import to_plain
from raftchaos.experiments.spec.builtin_scenarios import BUILT_IN_SCENARIOS, SCENARIO_SUMMARIES
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.spec.catalog_text import fault_type_to_dict, sort_by_symptom
from raftchaos.faults.spec.registry import FAULTS


def list_types(output: str) -> None:
    """Print all fault types and built-in scenarios."""
    unsupported_reasons = {name: capabilities.unsupported_reason(fault.needs) for name, fault in FAULTS.items()}
    faults_table = table("users see", "fault", "kind", "here", "what it does")
    previous_symptom = ""
    for fault in sort_by_symptom(FAULTS.values()):
        symptom_cell = fault.symptom if fault.symptom != previous_symptom else ""
        previous_symptom = fault.symptom
        faults_table.add_row(
            symptom_cell,
            fault.type,
            fault.kind,
            "no" if unsupported_reasons[fault.type] else "yes",
            escape(fault.summary),
        )
    scenarios_table = table("scenario", "faults", "summary")
    for name, scenario_faults in BUILT_IN_SCENARIOS.items():
        scenarios_table.add_row(
            name,
            ", ".join(scenario_fault.type for scenario_fault in scenario_faults),
            escape(SCENARIO_SUMMARIES.get(name)),
        )
    data = {
        "faults": [
            {**fault_type_to_dict(fault), "unsupportedReason": unsupported_reasons[fault.type] or ""}
            for fault in FAULTS.values()
        ],
        "scenarios": [
            {
                "name": name,
                "summary": SCENARIO_SUMMARIES.get(name),
                "faults": [to_plain(scenario_fault) for scenario_fault in scenario_faults],
            }
            for name, scenario_faults in BUILT_IN_SCENARIOS.items()
        ],
    }
    hint = "`raftchaos fault types NAME` shows the parameters of a fault type, and what this machine lacks for it"
    show(output, data, faults_table, scenarios_table, hint)


def show_type(name: str, output: str) -> None:
    """Print one fault type with its parameters and requirements."""
    fault = FAULTS[name]
    data = {**fault_type_to_dict(fault), "unsupportedReason": capabilities.unsupported_reason(fault.needs) or ""}
    rows = table("parameter", "default", "meaning")
    for parameter in data["parameters"]:
        default = "required" if parameter["required"] else format_value(parameter["default"])
        rows.add_row(parameter["name"], escape(default), escape(parameter["description"]))
    lines = [f"[bold]{name}[/] ({data['kind']}): {escape(data['summary'])}"]
    for requirement_name in fault.needs:
        requirement = capabilities.REQUIREMENTS[requirement_name]
        problem, obstacle = capabilities.examine(requirement_name)
        if problem:
            availability = f"[red]{escape(problem)}[/] ({escape(requirement.remedy)})"
        elif obstacle:
            availability = f"not tried ({escape(obstacle)})"
        else:
            availability = "here"
        lines.append(f"needs {escape(requirement.meaning)}: {availability}")
    if fault.protocol:
        lines.append(f"works on {escape(fault.protocol)} streams")
    if fault.kind == "continuous":
        lines.append(f"is reverted within {fault.revert_seconds:g} s")
    show(output, data, "\n".join(lines), rows)
