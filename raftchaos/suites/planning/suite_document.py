"""The ChaosSuite of a folder: the file `suite.yaml`, and the document with its experiments that the cluster gets."""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.names import sanitize_name
from raftchaos.common.schema.yaml_writer import as_yaml
from raftchaos.common.system.files import absolute_path
from raftchaos.experiments.files.folder import read_folder
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.experiments.suites import SystemPart
from raftchaos.experiments.validation.loader import Document
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.onboarding.http_request import Json
from raftchaos.suites.planning.known_parts import read_known_parts

SUITE_FILE_NAME: Final = "suite.yaml"
DEFAULT_SUITE_NAME: Final = "chaos"

_SELECTION_NAME: Final = "selection"
"""The name for single files. As a run of the default suite, a few cells would replace its latest report."""
_SUITE_KIND: Final = "ChaosSuite"
_SUITE_SIGN: Final = re.compile(rb"kind\W+ChaosSuite")
_MEMBER_KINDS: Final = ("ChaosOrchestration", "ChaosScenario")
_HEADER: Final = """\
# The suite of all experiments below this folder. `raftchaos init` never changes this file.
# With `allow: [restartService]`, a run restarts a service that an experiment has left broken, and goes on.
# Any other opt-in is in the experiments that need it.
"""
_COMMENTED_FIELDS: Final = """\
  # For a weekly run, remove the # of the next lines, and run `raftchaos suite save` on this folder with --replace.
  # schedule:
  #   cron: "0 5 * * MON"
  #   timeZone: UTC
  # windowSeconds: 7200
"""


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
    suites = [document for document in documents if document.kind == _SUITE_KIND]
    if len(suites) > 1:
        files = ", ".join(document.origin.file for document in suites)
        raise UsageError(f"found a ChaosSuite in each of {files}, expected one", hint="name one suite's folder")
    suite = suites[0].source_data if suites else new_suite(_suite_name(folder), ())
    members = [document.source_data for document in documents if document.kind in _MEMBER_KINDS]
    return with_contents(suite, members, None if folder is None else read_known_parts(folder))


def write_suite_file(folder: Path, consents: Collection[Consent]) -> Path | None:
    """Write a folder's `suite.yaml` and return its path, or return None if the folder has a suite already."""
    file = folder / SUITE_FILE_NAME
    folder.mkdir(parents=True, exist_ok=True)
    if file.exists() or any(map(_SUITE_SIGN.search, read_folder(folder).texts.values())):
        return None
    file.write_text(_HEADER + as_yaml([new_suite(_suite_name(folder), consents)]) + _COMMENTED_FIELDS, encoding="utf-8")
    return file


def _suite_name(folder: Path | None) -> str:
    if folder is None:
        return _SELECTION_NAME
    return sanitize_name(absolute_path(folder).name) or DEFAULT_SUITE_NAME


def _known_entry(part: SystemPart) -> Json:
    return {"service": part.service} | ({} if part.dependency is None else {"dependency": part.dependency})
