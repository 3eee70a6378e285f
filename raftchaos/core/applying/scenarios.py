"""Commands about scenarios."""

from __future__ import annotations

from raftchaos import limits
from raftchaos.core import admission, answers, commands
from raftchaos.core.answers import Answer
from raftchaos.core.applying.draft import Draft
from raftchaos.model.library import Scenario, Version


def save(draft: Draft, command: commands.SaveScenario) -> Answer:
    """Add a version, unless the newest one says the same."""
    known = draft.scenarios.get(command.name)
    versions = known.versions if known is not None else ()
    if versions and versions[-1].documents == command.documents:
        return answers.ok(scenario=command.name, version=versions[-1].number)
    if known is None and len(draft.scenarios) >= limits.SCENARIOS:
        return answers.refuse(answers.REFUSED, f"there are {len(draft.scenarios)} scenarios, the most there may be")
    context = draft.context
    by = context.caller.name if context.caller is not None else ""
    number = versions[-1].number + 1 if versions else 1
    version = Version(number, command.documents, context.wall_ms, by)
    wanted = Scenario(command.name, (*versions, version)[-limits.SCENARIO_VERSIONS :])
    grown = admission.scenario_size(wanted) - (0 if known is None else admission.scenario_size(known))
    kept = sum(admission.scenario_size(one) for one in draft.scenarios.values())
    if grown > min(admission.free(draft.base), limits.SCENARIOS_BYTES - kept):
        return answers.refuse(
            answers.REFUSED,
            f"the replicated state has no room for {grown} bytes of a scenario",
            hint="`raftchaos scenario delete` makes room",
        )
    draft.scenarios.put(command.name, wanted)
    return answers.ok(scenario=command.name, version=number)


def drop(draft: Draft, command: commands.DropScenario) -> Answer:
    """Forget a scenario with all its versions."""
    if command.name not in draft.scenarios:
        return answers.refuse(
            answers.NOT_FOUND,
            f"there is no scenario {answers.quoted(command.name)}",
            hint="`raftchaos scenario list` shows all",
        )
    draft.scenarios.drop(command.name)
    return answers.ok(scenario=command.name)
