"""The ChaosSuite of a folder: the file `suite.yaml`, and the document with its experiments that the cluster gets."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.names import sanitize_name
from raftchaos.common.system.files import absolute_path
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.experiments.suites import SystemPart
from raftchaos.experiments.validation.loader import Document
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.onboarding.http_request import Json
lazy from raftchaos.suites.planning.generated_folder import read_known_parts

SUITE_FILE_NAME: Final = "suite.yaml"
DEFAULT_SUITE_NAME: Final = "chaos"

_SELECTION_NAME: Final = "selection"
"""The name for single files. As a run of the default suite, a few cells would replace its latest report."""
_SUITE_KIND: Final = "ChaosSuite"
_MEMBER_KINDS: Final = ("ChaosOrchestration", "ChaosScenario")


def new_suite(name: str, consents: Collection[Consent]) -> Json:
    """Return a ChaosSuite without experiments, which has those of the consents that concern a whole run."""
    allowed = [Consent.RESTART_SERVICE.value] if Consent.RESTART_SERVICE in consents else []
    return {"apiVersion": API_VERSION, "kind": _SUITE_KIND, "metadata": {"name": name}, "spec": {"allow": allowed}}


def with_contents(
    suite: Mapping[str, Any], experiments: Iterable[Mapping[str, Any]], known: Iterable[SystemPart] | None
) -> Json:
    """Return a ChaosSuite with further experiments and known parts."""
    spec = dict(suite.get("spec") or {})
    spec["experiments"] = [*spec.get("experiments", ()), *map(dict, experiments)]
    if known is not None:
        spec["known"] = [*(spec.get("known") or ()), *map(_known_entry, known)]
    return {**suite, "spec": spec}


def folder_suite(folder: Path | None, documents: Sequence[Document]) -> Json:
    """Return the ChaosSuite that contains some documents, with the settings of the ChaosSuite among them, if any.

    Args:
        folder: The folder whose documents these are, which has the list of known parts and gives the default name.
            It is None if they are only some of a folder's.

    Raises:
        UsageError: There are several suites.
    """
    found = find_suite(documents)
    suite = new_suite(default_suite_name(folder), ()) if found is None else found.source_data
    known = None if folder is None else read_known_parts(folder)
    return with_contents(suite, member_documents(documents), None if known is None else known.settled + known.refused)


def find_suite(documents: Iterable[Document]) -> Document | None:
    """Return the ChaosSuite among some documents, if there is one. Raises `UsageError` if there are several."""
    suites = [document for document in documents if document.kind == _SUITE_KIND]
    if len(suites) > 1:
        files = ", ".join(document.origin.file for document in suites)
        raise UsageError(f"found a ChaosSuite in each of {files}, expected one", hint="name one suite's folder")
    return suites[0] if suites else None


def member_documents(documents: Iterable[Document]) -> list[Mapping[str, Any]]:
    """Return the data of those documents that go into the `experiments` of a suite."""
    return [document.source_data for document in documents if document.kind in _MEMBER_KINDS]


def default_suite_name(folder: Path | None) -> str:
    """Return the name of the suite of a folder that has no ChaosSuite, or of single files."""
    if folder is None:
        return _SELECTION_NAME
    return sanitize_name(absolute_path(folder).name) or DEFAULT_SUITE_NAME


def _known_entry(part: SystemPart) -> Json:
    return {"service": part.service} | ({} if part.dependency is None else {"dependency": part.dependency})
