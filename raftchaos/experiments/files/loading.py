"""Loads the documents of a user's files, with the values of their variables and the application files they name."""

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument, UsageError
from raftchaos.common.schema.errors import spelling_hint
from raftchaos.common.system.files import read_regular_file
from raftchaos.experiments.files.folder import API_GROUP_MARKER
from raftchaos.experiments.spec.variables import VariableOverrides
from raftchaos.experiments.validation.loader import ApplicationFiles, Document, load_files
from raftchaos.probes.catalog import probe_traits
lazy from raftchaos.faults.plugins import packages


class WeakProbe(NamedTuple):
    """A `command` probe that would miss a broken service."""

    document: Document
    name: str
    warning: str


def load_user_files(
    texts: Sequence[tuple[str, bytes]], settings: Mapping[str, str], *, environment: bool, application: Path | None
) -> list[Document]:
    """Validate the documents of all files together.

    Args:
        texts: The name and the contents of each file.
        settings: Values for the documents' variables.
        environment: Whether the documents' variables may take their values from environment variables. Those named
            `RAFTCHAOS_*` are always excluded, because they hold credentials.
        application: The file with the application that all experiments use, whichever one they name.

    Raises:
        UsageError: A setting matches no variable.
        InvalidDocument: The documents are invalid. The error lists the problems of all files.
    """
    readable_names = [name for name in os.environ if environment and not name.startswith("RAFTCHAOS_")]
    overrides = VariableOverrides(settings, {name: os.environ[name] for name in readable_names})
    application_files = ApplicationFiles(_read_application, None if application is None else str(application))
    try:
        documents = load_files(texts, overrides, application_files)
    except InvalidDocument:
        # A document may use a fault type from a plugin package. Loading plugins is slow, so they are loaded only after
        # validation has failed without them.
        packages.load()
        documents = load_files(texts, overrides, application_files)
    variable_names = {name for document in documents for name in document.data.get("spec", {}).get("variables", ())}
    for name in settings.keys() - variable_names:
        raise UsageError(
            f"cannot apply --set {name}: the files define no such variable", hint=spelling_hint(name, variable_names)
        )
    return documents


def find_weak_probes(documents: Iterable[Document]) -> Iterator[WeakProbe]:
    """Yield the probes that would miss a broken service."""
    for document in documents:
        for probe in document.data.get("spec", {}).get("steadyState") or ():
            traits = probe_traits(probe.get("type", ""))
            if warning := traits.warning(probe.get("parameters") or {}, probe.get("expect") or {}):
                yield WeakProbe(document, probe["name"], warning)


def _read_application(file: str) -> bytes:
    """Read the file that an experiment names as its application, or raise `UsageError`.

    The experiment may be untrusted. Files that are not raftchaos documents are therefore rejected unparsed, so that no
    error message quotes them.
    """
    try:
        text = read_regular_file(Path(file), limits.MAX_DOCUMENT_BYTES + 1)
    except (OSError, ValueError) as error:  # A null character in the path raises ValueError.
        raise UsageError(f"{file} cannot be read ({getattr(error, 'strerror', None) or error})") from None
    if API_GROUP_MARKER not in text:
        raise UsageError(f"{file} is not a raftchaos document")
    return text
