"""Reads the files that the user names, and checks them all before using any; writes reports."""

from __future__ import annotations

import contextlib
import os
import shlex
import sys
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO

import click

from raftchaos import limits
from raftchaos.cli.output import harmless, leading, say, typed_arguments, typed_command
from raftchaos.errors import InvalidDocument, RaftchaosError, UsageError
from raftchaos.files import read_bytes
from raftchaos.hints import DidYouMean, Hint, RunCommand
from raftchaos.report import form_of, rendered

if TYPE_CHECKING:
    from raftchaos.model.api.report import TaskReport
    from raftchaos.model.loading import Document

ENDINGS = (".yaml", ".yml", ".json")
_OURS = b"raftchaos.io/"
"""In each of our documents, as their `apiVersion`; not in the settings of a peer."""
_FIRST = "write first experiments with `raftchaos init`"

FILES = click.argument("files", metavar="FILE…", nargs=-1, required=True, type=click.Path(path_type=Path))

SETTINGS = click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="Override a variable of the experiment: as text if its default is text, otherwise as JSON; repeatable.",
)


def read_documents(
    files: Sequence[Path],
    settings: Sequence[str] = (),
    *,
    environment: bool = True,
) -> list[Document]:
    """The documents of all files, checked together; `-` is standard input, a folder all of its files. `settings` are
    `NAME=VALUE` of variables. `environment`: variables may read it,
    except for what proves who calls a peer.

    Raises `UsageError` that names every file that cannot be read, or a setting that none of them has, and
    `InvalidDocument` with all problems of all files.
    """
    from raftchaos.model.loading import load_files
    from raftchaos.model.variables import Given

    names = [name for name in os.environ if environment and not name.startswith("RAFTCHAOS_")]
    given = Given(_settings(settings), {name: os.environ[name] for name in names})
    texts = read_texts(files)
    try:
        documents = load_files(texts, given)
    except InvalidDocument:
        _refuse_settings(texts)
        # it may name a fault of an installed package, which takes long to find
        from raftchaos.faults.plugins import packages

        packages.load()
        documents = load_files(texts, given)
    known = {name for document in documents for name in document.data["spec"].get("variables", ())}
    for name in given.settings.keys() - known:
        from raftchaos.model.problems import spelling_hint

        raise UsageError(f"found --set {name}, which is no variable of the files", hint=spelling_hint(name, known))
    _warn(documents)
    return documents


def _warn(documents: Iterable[Document]) -> None:
    """Says on stderr which probes would find a broken service healthy."""
    for document in documents:
        for probe in document.data.get("spec", {}).get("steadyState") or ():
            if probe["type"] == "command":
                from raftchaos.model.probes.command import doubt

                if told := doubt(probe["parameters"]["command"], reads_output="output" in (probe.get("expect") or {})):
                    say(harmless(f"warning: {document.origin.file}: the probe {probe['name']!r}: {told}"))


def _refuse_settings(texts: Iterable[tuple[str, bytes]]) -> None:
    """Raises UsageError if one of the files has the settings of a peer, which `init` writes beside the experiments."""
    from raftchaos.config import read_config

    for file in (Path(name) for name, text in texts if _OURS not in text):
        try:
            settings = file.is_file() and read_config(file)
        except RaftchaosError:
            continue
        if settings:
            beside = file.parent / "experiments"
            hint = (
                RunCommand("run its experiments", f"raftchaos run {shlex.quote(str(beside))}")
                if beside.is_dir()
                else _FIRST
            )
            raise UsageError(f"{file} has the settings of a peer, and no experiment", hint=hint)


def _settings(words: Sequence[str]) -> dict[str, str]:
    pairs = [word.partition("=") for word in words]
    for word, (name, equals, _) in zip(words, pairs, strict=True):
        if not (name and equals):
            raise UsageError(f"found --set {word!r}, expected NAME=VALUE; for example --set region=eu-1")
    return {name: text for name, _, text in pairs}


def scenarios_of(orchestration: Document, documents: Sequence[Document]) -> list[dict[str, Any]]:
    """The scenarios and other orchestrations among the documents that the steps of an orchestration name."""
    from raftchaos.model.checking import documents_used

    return [dict(one.data) for one in documents_used(orchestration, documents)]


def experiments_of(documents: Sequence[Document]) -> list[Document]:
    """The orchestrations among the documents that are to be run."""
    from raftchaos.model.checking import experiments

    return experiments(documents)


def read_texts(files: Sequence[Path]) -> list[tuple[str, bytes]]:
    """The names and contents of all files; `-` is standard input, a folder all files in it that have documents of ours.
    Raises `UsageError` that names every file that cannot be read."""
    texts: dict[str, bytes] = {}
    unreadable: list[UsageError] = []
    for path in files:
        try:
            texts.update(_in_folder(path) if path.is_dir() else [_read(path)])
        except UsageError as error:
            unreadable.append(error)
    if unreadable:
        raise UsageError("\n".join(error.message for error in unreadable), hint=unreadable[0].hint)
    return list(texts.items())


def _in_folder(folder: Path) -> list[tuple[str, bytes]]:
    """Those below it that have documents of ours, sorted by name. Raises UsageError if there is none."""
    files = (file for file in sorted(folder.rglob("*")) if file.suffix in ENDINGS and file.is_file())
    seen = (file for file in files if not any(part.startswith(".") for part in file.relative_to(folder).parts))
    found = [(name, text) for name, text in map(_read, seen) if _OURS in text]
    if not found:
        raise UsageError(f"found no experiment in {folder}", hint=_FIRST)
    return found


def _read(path: Path) -> tuple[str, bytes]:
    if str(path) != "-":
        try:
            return str(path), read_bytes(path)
        except UsageError as error:
            error.hint = error.hint if os.path.lexists(path) else _meant(path)
            raise
    with read_file(path) as stream:
        data = stream.read(limits.DOCUMENT + 1)
    if len(data) > limits.DOCUMENT:
        raise UsageError(f"standard input has more than {limits.DOCUMENT:,} bytes", hint="split it")
    return "(standard input)", data


def _meant(missing: Path) -> Hint:
    """The hint for a file that does not exist: the folder from which it does, else a similar one beside it, or where
    `init` writes them."""
    import difflib

    here = [Path(word) for word in typed_arguments() if word.endswith(ENDINGS) and os.path.exists(word)]
    with contextlib.suppress(OSError):
        for folder in (*Path.cwd().parents[:-1], *sorted(Path().iterdir())):
            if all(os.path.exists(folder / file) for file in (missing, *here)):
                return RunCommand("it is in another folder", f"cd {shlex.quote(str(folder))} && {typed_command()}")
    there: dict[str, Path] = {}
    for folder in (Path("chaos/experiments"), missing.parent):
        with contextlib.suppress(OSError, ValueError):  # ValueError: a null character in the name
            there |= {file.stem: file for file in folder.iterdir() if file.suffix in ENDINGS and file != missing}
    near = difflib.get_close_matches(missing.stem, there, n=1)
    if not near:
        return f"correct the path, or {_FIRST}"
    return DidYouMean(str(missing), (str(there[near[0]]),))


@contextlib.contextmanager
def read_file(file: Path) -> Iterator[BinaryIO]:
    """The bytes of a file that a person has named; `-` is standard input. Raises UsageError if it cannot be read."""
    if str(file) == "-":
        if sys.stdin is None:
            raise UsageError("standard input is closed", hint="name a file, or pipe data in")
        yield sys.stdin.buffer
        return
    try:
        stream = open(file, "rb")  # noqa: SIM115 - closed below; only errors of opening are the caller's
    except OSError as error:
        raise UsageError(f"cannot read {file}: {error.strerror}", hint="correct the name of the file") from error
    with stream:
        yield stream


def check_report(file: Path, form: str | None = None) -> None:
    """Raises UsageError if a report cannot be written to this file: better before an experiment than after it."""
    if form is None:
        form_of(file)
    if file.is_dir() or not file.parent.is_dir():
        raise UsageError(f"{file} cannot be written: found no folder {file.parent}, or a folder in place of the file")


def report_text(reports: Sequence[TaskReport], form: str) -> str:
    """Reports in one of the formats; the commands in Markdown name the peer that was asked."""
    text = rendered(*reports, form=form)
    return leading(text) if form == "markdown" else text


def write_reports(reports: Sequence[TaskReport], file: Path, form: str | None = None) -> None:
    """Write reports to a file, in the format that its name asks for unless another is named; only JUnit takes more than
    one."""
    try:
        text = harmless(report_text(reports, form or form_of(file)))  # shown by `cat`, too
        file.write_text(text, encoding="utf-8")
    except OSError as error:
        raise UsageError(f"{file} cannot be written: {error.strerror}", hint="name another file") from None
