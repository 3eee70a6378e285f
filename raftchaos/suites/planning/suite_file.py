"""The file with a folder's ChaosSuite, which `raftchaos init --all` creates and extends, and people edit."""

import codecs
import copy
import os
import re
import stat
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import Conflict, HostEnvironmentError, UsageError
from raftchaos.common.schema.errors import Problems
from raftchaos.common.schema.yaml_loader import read_yaml
from raftchaos.common.system.files import Permissions, read_bytes, write_atomically
from raftchaos.experiments.files.folder import read_folder
from raftchaos.experiments.files.loading import load_user_files
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.experiments.validation.loader import Document, check_size, parse_suite
from raftchaos.onboarding.http_request import Json
from raftchaos.onboarding.yaml_editor import UneditableYamlError, render_yaml, update_yaml
from raftchaos.suites.planning.suite_document import (
    SUITE_FILE_NAME,
    default_suite_name,
    find_suite,
    member_documents,
    new_suite,
    with_contents,
)

_SAVE_ADVICE: Final = "run `raftchaos suite save` on this folder with --replace"
_APPLY_ADVICE: Final = "run `kubectl apply --server-side -f` on this file"
_HEADER: Final = f"""\
# The services and links that get faults. After an edit, {_SAVE_ADVICE}.
# `raftchaos init --all` adds what is new, and keeps your edits.
"""
_EXAMPLES: Final = {
    "schedule": 'schedule: {cron: "0 3 * * *", timeZone: UTC}',
    "windowSeconds": "windowSeconds: 7200  # the next run goes on with the other cells",
    "never": "never: [billing]  # not tested, restarted or cut off, also not as a dependency",
    "skip": "skip: [{service: shop, dependency: redis, event: restart}]",
    "accepted": "accepted: [{service: shop, dependency: redis, event: failover, reason: A fix is planned.}]",
}
_HEADER_OF_0_5: Final = """\
# The suite of all experiments below this folder. `raftchaos init` never changes this file.
# With `allow: [restartService]`, a run restarts a service that an experiment has left broken, and goes on.
# Any other opt-in is in the experiments that need it.
"""
_NEW_FILE_MODE: Final = 0o644
_COMMENT: Final = re.compile(r"(?<!\S)#[^\r\n]*")


def as_list(value: Any) -> list[Any]:
    """Return the items of a field, which may be missing or have a single item in place of a list."""
    if value is None:
        return []
    return list(value) if isinstance(value, list) else [value]


def add_items(fields: Json, key: str, items: Iterable[Any]) -> None:
    """Append to a field of a document the items that it lacks. If there are none, the field stays as it is."""
    present = as_list(fields.get(key))
    count = len(present)
    for item in items:
        if item not in present:
            present.append(item)
    if len(present) > count:
        fields[key] = present


def section(fields: Json, key: str) -> Json:
    """Return the mapping in a field of a document, after creating it if necessary."""
    if fields.get(key) is None:
        fields[key] = {}
    mapping: Json = fields[key]
    return mapping


class SuiteFile:
    """A folder's suite, with the other documents of that folder.

    Attributes:
        document: The ChaosSuite as plain data. Callers change it, and then call `render` and `write`.
        texts: The contents of the folder's documents.

    Raises:
        InvalidDocument: A document of the folder is invalid.
        UsageError: The folder cannot be read, or has several suites.
    """

    def __init__(self, folder: Path) -> None:
        self.texts = dict(read_folder(folder).texts) if folder.is_dir() else {}
        self.path = folder / SUITE_FILE_NAME
        if os.path.lexists(self.path):  # Even if it does not look like a document, it must not be overwritten.
            self.texts[self.path] = read_bytes(self.path)
        texts = [(str(file), text) for file, text in self.texts.items()]
        self.documents: list[Document] = load_user_files(texts, {}, environment=True, application=None)
        self._written = find_suite(self.documents)
        if self._written is not None:
            self.path = Path(self._written.origin.file)
            self.document: Json = copy.deepcopy(dict(self._written.source_data))
        elif self.path in self.texts:
            raise UsageError(f"{self.path} has no ChaosSuite", hint="rename it, or name another folder")
        else:
            self.document = {**new_suite(default_suite_name(folder), ()), "spec": {}}

    @property
    def exists(self) -> bool:
        """Whether the folder had a suite when it was read."""
        return self._written is not None

    @property
    def name(self) -> str:
        """The name of the suite."""
        return str(self.document["metadata"]["name"])

    @property
    def spec(self) -> Json:
        """The `spec` of `document`."""
        return section(self.document, "spec")

    @property
    def lists_services(self) -> bool:
        """Whether the suite has planned cells, as opposed to only the experiments of its folder."""
        return (self.document.get("spec") or {}).get("services") is not None

    def leave_out(self, files: Collection[Path]) -> None:
        """Take the documents of some files out of the suite."""
        self.documents = [document for document in self.documents if Path(document.origin.file) not in files]

    def resolve(self) -> ResolvedSuite:
        """Return the suite as it is now, with the folder's experiments. Raises `InvalidDocument`."""
        return parse_suite(with_contents(self.document, member_documents(self.documents), None), str(self.path)).suite

    def render(self) -> bytes | None:
        """Return the new contents of the file, or None if they are the same.

        Raises:
            UsageError: They would not read back as `document`, or would lack a comment.
            InvalidDocument: They would be too large.
        """
        if self._written is None:
            text = self._new_text()
            byte_order_mark = b""
        elif self._written.source_data == self.document:
            return None
        else:
            text = self._updated_text(self._written.source_data)
            byte_order_mark = codecs.BOM_UTF8 if self.texts[self.path].startswith(codecs.BOM_UTF8) else b""
        contents = byte_order_mark + text.encode()
        check_size(len(contents), str(self.path))
        if not self._reads_back(text):
            raise self._cannot_edit()
        return contents

    def write(self, contents: bytes) -> None:
        """Replace the file atomically. Raises `Conflict` if it has changed since it was read."""
        if (read_bytes(self.path) if self.path.exists() else None) != self.texts.get(self.path):
            raise Conflict(f"{self.path} has changed meanwhile, and was left as it is", hint="repeat the command")
        target = self.path.resolve()
        try:
            target.parent.mkdir(parents=True, exist_ok=True)
            permissions = _permissions_of(target) if self.exists else Permissions(_NEW_FILE_MODE)
        except OSError as error:
            raise HostEnvironmentError(f"cannot write {self.path}: {error.strerror}") from error
        write_atomically(target, contents, permissions)

    def _new_text(self) -> str:
        examples = "".join(f"  # {example}\n" for key, example in _EXAMPLES.items() if key not in self.spec)
        services_last = dict(sorted(self.spec.items(), key=lambda item: item[0] == "services"))
        text = render_yaml({**self.document, "spec": services_last})
        header = _HEADER.replace(_SAVE_ADVICE, _APPLY_ADVICE) if "namespace" in self.document["metadata"] else _HEADER
        return header + text.replace("\nspec:\n", f"\nspec:\n{examples}", 1)

    def _updated_text(self, old: Mapping[str, Any]) -> str:
        text = self.texts[self.path].decode("utf-8-sig")
        for line_end in ("\n", "\r\n"):
            text = text.replace(_HEADER_OF_0_5.replace("\n", line_end), _HEADER.replace("\n", line_end))
        try:
            updated = update_yaml(text, old, self.document)
        except UneditableYamlError:
            raise self._cannot_edit() from None
        if _only_adds(old, self.document) and any(each.strip() not in updated for each in _COMMENT.findall(text)):
            raise self._cannot_edit()
        return updated

    def _reads_back(self, text: str) -> bool:
        problems = Problems()
        documents = read_yaml(text, str(self.path), problems)
        return not problems.recorded and any(each.as_typed(self._is_text) == self.document for each in documents)

    def _is_text(self, path: Iterable[str | int]) -> bool:
        """Return whether `document` has text at a path. An unquoted number there is read as text too."""
        value: Any = self.document
        try:
            for key in path:
                value = value[key]
        except LookupError, TypeError:
            return False
        return isinstance(value, str)

    def _cannot_edit(self) -> UsageError:
        return UsageError(
            f"cannot add to {self.path} without changing what it has, so it was left as it is",
            hint="write its `spec` and `services` with one entry on each line, and put no comment inside brackets",
        )


def _only_adds(old: Any, new: Any) -> bool:
    """Return whether new data has all the values of the old, so that no comment has lost its subject."""
    if isinstance(old, Mapping) and isinstance(new, Mapping):
        return all(key in new and _only_adds(value, new[key]) for key, value in old.items())
    return all(item in as_list(new) for item in as_list(old))


def _permissions_of(file: Path) -> Permissions:
    status = file.stat()
    mode = stat.S_IMODE(status.st_mode)
    return Permissions(mode, status.st_uid, status.st_gid) if os.geteuid() == 0 else Permissions(mode)
