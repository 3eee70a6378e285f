"""Reading the files that a command names, with hints about wrong paths."""

import contextlib
import itertools
import os
import shlex
import stat
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any
lazy import difflib

import click

from raftchaos.cli.options import open_input
from raftchaos.cli.views.output import print_note, sanitize, typed_arguments, typed_command
from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument, RaftchaosError, UsageError
from raftchaos.common.hints import DidYouMean, Hint, RunCommand
from raftchaos.common.system.files import read_bytes
from raftchaos.experiments.files.folder import API_GROUP_MARKER, DOCUMENT_SUFFIXES, SkipReason, read_folder
lazy from raftchaos.experiments.files.loading import find_weak_probes, load_user_files
lazy from raftchaos.experiments.suites import SavedSuite
lazy from raftchaos.experiments.validation.document import top_level_experiments
lazy from raftchaos.experiments.validation.loader import Document, parse_suite
lazy from raftchaos.node.config import read_config
lazy from raftchaos.suites.planning.plan_check import check_settings
lazy from raftchaos.suites.planning.suite_document import folder_suite

_SKIP_REASONS = {
    SkipReason.OTHER_DOCUMENT: "which has neither the apiVersion nor the kind of a raftchaos document",
    SkipReason.OTHER_SUFFIX: f"because its name ends in none of {', '.join(DOCUMENT_SUFFIXES)}",
    SkipReason.LINKED_FOLDER: "which is a link to a folder; name it to include it",
}
_INIT_HINT = "create your first experiments with `raftchaos init`"

FILES_ARGUMENT = click.argument("files", metavar="FILE…", nargs=-1, required=True, type=click.Path(path_type=Path))

SET_OPTION = click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="Override a variable of the experiment: as text if its default is text, otherwise as JSON; repeatable.",
)

APPLICATION_OPTION = click.option(
    "--application",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Probe the requests of this Application, instead of the experiments' own application or a scenario's url.",
)


def read_documents(
    files: Sequence[Path],
    settings: Sequence[str] = (),
    *,
    environment: bool = True,
    application: Path | None = None,
) -> list[Document]:
    """Read the documents of all files, and pass them to `load_user_files`, which explains the other arguments.

    Args:
        files: The paths to read. `-` is standard input, and a folder stands for the files in it.
        settings: Values for the documents' variables, as `NAME=VALUE`.

    Raises:
        UsageError: Some files cannot be read, or a setting matches no variable. The message lists all unreadable files.
        InvalidDocument: The documents are invalid. The error lists the problems of all files.
    """
    values = _parse_settings(settings)
    texts = _read_texts(files)
    try:
        documents = load_user_files(texts, values, environment=environment, application=application)
    except InvalidDocument:
        _reject_peer_config(texts)
        raise
    for probe in find_weak_probes(documents):
        print_note(sanitize(f"warning: {probe.document.origin.file}: the probe {probe.name!r}: {probe.warning}"))
    return documents


def _reject_peer_config(texts: Iterable[tuple[str, bytes]]) -> None:
    """Raise `UsageError` if a file is a peer's configuration, which `raftchaos init` writes beside the experiments."""
    for file in (Path(name) for name, text in texts if API_GROUP_MARKER not in text):
        try:
            peer_config = file.is_file() and read_config(file)
        except RaftchaosError:
            continue
        if peer_config:
            experiments_folder = file.parent / "experiments"
            hint = (
                RunCommand("run its experiments", f"raftchaos run {shlex.quote(str(experiments_folder))}")
                if experiments_folder.is_dir()
                else _INIT_HINT
            )
            raise UsageError(f"{file} contains peer settings, not an experiment", hint=hint)


def _parse_settings(settings: Sequence[str]) -> dict[str, str]:
    pairs = [setting.partition("=") for setting in settings]
    for setting, (name, equals_sign, _) in zip(settings, pairs, strict=True):
        if not (name and equals_sign):
            raise UsageError(f"found --set {setting!r}, expected NAME=VALUE; for example --set region=eu-1")
    return {name: text for name, _, text in pairs}


def experiments_of(documents: Sequence[Document]) -> list[Document]:
    """Return the experiments to run, which are those that no other experiment uses as a step."""
    return top_level_experiments(documents)


def suite_of(files: Sequence[Path], documents: Sequence[Document]) -> dict[str, Any]:
    """Return the ChaosSuite that contains the documents which were read from these paths."""
    folders = [path for path in files if path.is_dir()]
    return folder_suite(folders[0] if len(folders) == 1 else None, documents)


def check_suite(document: Mapping[str, Any], documents: Sequence[Document]) -> SavedSuite:
    """Resolve a result of `suite_of` as a peer would, so that its problems are named before any peer is called."""
    source = next((each.origin.file for each in documents if each.kind == "ChaosSuite"), "the suite")
    saved = parse_suite(document, source)
    check_settings(saved.suite, source)
    return saved


def _read_texts(files: Sequence[Path]) -> list[tuple[str, bytes]]:
    """Return the name and contents of each file.

    `-` is standard input. For a folder, only the files that contain raftchaos documents are returned.

    Raises:
        UsageError: Some files cannot be read. The message lists all of them.
    """
    texts: dict[str, bytes] = {}
    errors: list[UsageError] = []
    for path in files:
        try:
            texts.update(_read_folder(path) if path.is_dir() else [_read_path(path)])
        except UsageError as error:
            errors.append(error)
    if errors:
        raise UsageError("\n".join(error.message for error in errors), hint=errors[0].hint)
    return list(texts.items())


def _read_folder(folder: Path) -> list[tuple[str, bytes]]:
    """Read the raftchaos documents below `folder`, and warn about each file or link that might have been one.

    Raises:
        UsageError: The folder contains no raftchaos document, or something in it cannot be read.
    """
    contents = read_folder(folder)
    for path, reason in contents.skipped.items():
        if not _is_standard_output(path):
            print_note(sanitize(f"warning: skipped {path}, {_SKIP_REASONS[reason]}"))
    if not contents.texts:
        raise UsageError(f"found no experiment in {folder}", hint=_INIT_HINT)
    return [(str(file), text) for file, text in contents.texts.items()]


def _is_standard_output(file: Path) -> bool:
    """Return whether the shell has just created a file for this command's output."""
    with contextlib.suppress(OSError, ValueError):
        return os.path.samestat(file.stat(), os.fstat(sys.stdout.fileno()))
    return False


def _read_path(path: Path) -> tuple[str, bytes]:
    if str(path) != "-":
        try:
            return str(path), read_bytes(path)
        except UsageError as error:
            if not os.path.lexists(path):
                error.hint = _missing_file_hint(path)
            raise
    with open_input(path) as stream:
        data = stream.read(limits.MAX_DOCUMENT_BYTES + 1)
    if len(data) > limits.MAX_DOCUMENT_BYTES:
        raise UsageError(f"standard input has more than {limits.MAX_DOCUMENT_BYTES:,} bytes", hint="split it")
    return "(standard input)", data


def _missing_file_hint(missing: Path) -> Hint:
    """Return the hint for a path that does not exist.

    If the path exists relative to a subfolder or an ancestor of the current folder, the hint suggests changing to that
    folder. Otherwise it suggests a file with a similar name, from the folder of the missing path or from the folder in
    which `raftchaos init` writes experiments.
    """
    existing_files = [
        Path(argument)
        for argument in typed_arguments()
        if argument.endswith(DOCUMENT_SUFFIXES) and os.path.exists(argument)
    ]
    with contextlib.suppress(OSError):
        # A folder that everybody may write to, such as /tmp, is no part of the user's project.
        ancestors = itertools.takewhile(
            lambda folder: not folder.stat().st_mode & stat.S_IWOTH, Path.cwd().parents[:-1]
        )
        for folder in itertools.chain(sorted(Path().iterdir()), ancestors):
            if all(os.path.exists(folder / file) for file in (missing, *existing_files)):
                return RunCommand("it is in another folder", f"cd {shlex.quote(str(folder))} && {typed_command()}")
    files_by_stem: dict[str, Path] = {}
    for folder in (Path("chaos/experiments"), missing.parent):
        with contextlib.suppress(OSError, ValueError):  # A null character in the name raises ValueError.
            files_by_stem |= {
                file.stem: file for file in folder.iterdir() if file.suffix in DOCUMENT_SUFFIXES and file != missing
            }
    matches = difflib.get_close_matches(missing.stem, files_by_stem, n=1)
    if not matches:
        return f"correct the path, or {_INIT_HINT}"
    return DidYouMean(str(missing), (str(files_by_stem[matches[0]]),))
