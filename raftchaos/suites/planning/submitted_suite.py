"""Validates a ChaosSuite that a caller has sent. A peer does so in a worker of its `ValidatorPool`."""

import msgspec
from msgspec.structs import replace

from raftchaos.common.errors import UsageError
from raftchaos.common.records.record import Record
from raftchaos.common.schema.errors import spelling_hint
from raftchaos.experiments.suites import SavedSuite
from raftchaos.experiments.validation.loader import check_size, parse_suite
from raftchaos.suites.planning.plan_check import check_settings


class SubmittedSuite(Record, frozen=True):
    """A valid suite that still lacks the experiments which it takes from the saved suite of its name."""

    saved: SavedSuite
    saved_experiments: tuple[str, ...]

    def merged_with(self, existing: SavedSuite | None) -> SavedSuite:
        """Return the complete suite. Raises `UsageError` for a name that is not saved, or that is also written out."""
        suite = self.saved.suite
        available = {} if existing is None else {each.name: each for each in existing.suite.experiments}
        for name in self.saved_experiments:
            if suite.experiment(name) is not None:
                raise UsageError(
                    f"the experiment {name} is both in `savedExperiments` and written out",
                    hint="remove it from `savedExperiments` to replace the saved one",
                )
            if name not in available:
                raise UsageError(
                    f"`savedExperiments` has {name}, but no experiment of that name is saved in the suite {suite.name}",
                    hint=spelling_hint(name, available) if available else "write it out, or remove it from the list",
                )
        kept = [available[name] for name in self.saved_experiments]
        return replace(self.saved, suite=replace(suite, experiments=(*kept, *suite.experiments)))


def resolve_submitted_suite(source: str, document: object) -> SubmittedSuite:
    """Validate and resolve a parsed ChaosSuite, which error messages call `source`.

    Its name may begin with its namespace, as in `shop/nightly`. No file can have such a name.

    Raises:
        InvalidDocument: The suite, one of its experiments, or the settings of one of its services are invalid.
        TooLarge: The document does not fit into an entry of the log.
    """
    check_size(len(msgspec.json.encode(document)), source)
    match document:
        case {"metadata": {"name": str(name), "namespace": str(namespace)} as metadata, **rest} if "/" in name:
            bare_metadata = {**metadata, "name": name.removeprefix(f"{namespace}/")}
            saved = parse_suite({**rest, "metadata": bare_metadata}, source).renamed(name)
        case _:
            saved = parse_suite(document, source)
    check_settings(saved.suite, source)
    assert isinstance(document, dict)
    return SubmittedSuite(saved, tuple(document["spec"].get("savedExperiments") or ()))
