"""Identifies the libraries that have made the call of a finding, and selects their advice."""

import re
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.scan.advice import java, node, python, sqlite
from raftchaos.scan.advice.model import SQL, Advice, Library
from raftchaos.scan.results.finding_details import FindingDetails
from raftchaos.scan.results.scan_result import Dependency, Finding, Problem

ADVICE_BY_LANGUAGE: Final = {
    "Python": (*python.ADVICE, *sqlite.PYTHON_ADVICE),
    "JavaScript": node.ADVICE,
    "Java": java.ADVICE,
}
CATALOG: Final = {advice.name: advice for pieces in ADVICE_BY_LANGUAGE.values() for advice in pieces}
_HOW_TO_APPLY: Final = "Keep your other settings, and replace names in capitals by your values."
_HOW_TO_APPLY_EXAMPLE: Final = "The code is an example to adapt to your own data."
_HOW_TO_CHOOSE_TIMEOUT: Final = "Choose a timeout above your slowest call, and below a third of the scan's `--timeout`."
"""The advice on the length of a timeout.

It says a third because a request may wait for a ping and for a new connection before it waits for its call.
"""


def with_advice(findings: Sequence[Finding], dependencies: Sequence[Dependency]) -> list[Finding]:
    """Return the findings, each with the advice for its libraries if the catalog has any."""
    by_name = {dependency.name: dependency for dependency in dependencies}
    advised = []
    for finding in findings:
        dependency = by_name.get(finding.description.advised_dependency or finding.dependency)
        witnesses = _findings_with_stack(finding, findings)
        advice = None if dependency is None else _select_advice(finding, witnesses, dependency)
        advised.append(finding if advice is None else _add_advice(finding, advice, has_stack=bool(witnesses)))
    return advised


def _findings_with_stack(finding: Finding, findings: Sequence[Finding]) -> list[Finding]:
    """Return the finding if it has a stack, and otherwise those whose stacks may stand in for it."""
    if finding.details.language:
        return [finding]
    others = (other for other in findings if other.dependency == finding.dependency and other.details.language)
    # Another request may make its calls with another library.
    return [other for other in others if not finding.site.call or other.site.request == finding.site.request]


def _add_advice(finding: Finding, advice: Advice, *, has_stack: bool) -> Finding:
    problem = finding.description.problem
    assert problem is not None, "the problem has selected the advice"
    fix_parts = [finding.description.fix, advice.other_texts.get(problem, advice.text)]
    tested_with = f"Tested with {advice.tested_with}."
    # A handshake does not tell a blocking Python client from its asynchronous version, which needs other code.
    code = advice.code if has_stack or advice not in ADVICE_BY_LANGUAGE["Python"] else ""
    if problem is Problem.TIMEOUT:
        fix_parts.append(_HOW_TO_CHOOSE_TIMEOUT)
    note = ""
    if code:
        note = f"{tested_with} {_HOW_TO_APPLY_EXAMPLE if advice.is_example else _HOW_TO_APPLY}"
        if problem is not Problem.TIMEOUT and Problem.TIMEOUT in advice.problems:
            note += f" The code also sets timeouts. {_HOW_TO_CHOOSE_TIMEOUT}"
    else:
        fix_parts.append(tested_with)
    description = replace(finding.description, fix=" ".join(fix_parts), fix_parts=tuple(fix_parts))
    return replace(
        finding, description=description, details=replace(finding.details, fix_code=code, fix_code_note=note)
    )


def _select_advice(finding: Finding, witnesses: Sequence[Finding], dependency: Dependency) -> Advice | None:
    libraries = _identify_libraries(witnesses, dependency)
    wrappers = {library for library in libraries if library.hides_driver}
    outermost_modules = [module for witness in witnesses for module in witness.details.library_modules[:1]]
    for advice in CATALOG.values():
        if advice.needs_direct_call and not all(_is_among(advice.libraries[0], [each]) for each in outermost_modules):
            continue
        is_relevant = dependency.protocol in advice.protocols and finding.description.problem in advice.problems
        if is_relevant and wrappers <= set(advice.libraries) <= libraries:
            return advice
    return None


def _identify_libraries(witnesses: Sequence[Finding], dependency: Dependency) -> frozenset[Library]:
    """Return the libraries in the stacks of findings if those agree, or else the one that the handshake names."""
    candidates = {_libraries_in_stack(witness.details, dependency.protocol) for witness in witnesses}
    if len(candidates) > 1:
        return frozenset()
    if any(candidates):
        return candidates.pop()
    languages = [witness.details.language for witness in witnesses] or list(ADVICE_BY_LANGUAGE)
    return frozenset(
        library
        for language in languages
        for library in _known_libraries(language, dependency.protocol)
        if library.handshake and re.match(library.handshake, dependency.client_library, re.IGNORECASE)
    )


def _known_libraries(language: str, protocol: str) -> set[Library]:
    # An ORM is recognized with both SQL protocols, even if it has advice for only one.
    protocols = SQL if protocol in SQL else (protocol,)
    libraries = (library for advice in ADVICE_BY_LANGUAGE.get(language, ()) for library in advice.libraries)
    return {library for library in libraries if any(each in protocols for each in library.protocols)}


def _libraries_in_stack(details: FindingDetails, protocol: str) -> frozenset[Library]:
    candidates = _known_libraries(details.language, protocol)
    libraries = {library for library in candidates if _is_among(library, details.library_modules)}
    # A driver in C has no frames. That it is loaded proves nothing if the call goes through an unknown library.
    is_unknown_library = bool(details.library_modules) and not libraries
    if not is_unknown_library and all(library.hides_driver for library in libraries):
        libraries |= {library for library in candidates if _is_among(library, details.native_drivers)}
    return frozenset(libraries)


def _is_among(library: Library, modules: Sequence[str]) -> bool:
    prefixes = tuple(f"{module}." for module in library.modules)
    return any(f"{module}.".startswith(prefixes) for module in modules)
