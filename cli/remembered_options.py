"""The rule for commands that write a folder: a setting applies to later runs too, until `--forget` removes it.

Such a command is a `RememberingCommand`, which has a `Rule` for each of its options. It reads its earlier options from
the folder, merges them with the typed ones, and stores the result once it has succeeded. An option is stored in the
file that it describes, if users edit that, as with `scan.yaml`. All others are in an `OptionsFile`.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from enum import Enum, auto
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from raftchaos.cli.views.output import print_note, sanitize
from raftchaos.common.errors import HostEnvironmentError, UsageError
lazy from raftchaos.common.schema.errors import Problems, spelling_hint
lazy from raftchaos.common.schema.yaml_loader import read_yaml
lazy from raftchaos.common.schema.yaml_writer import as_yaml
lazy from raftchaos.common.subprocesses.spawn import is_trusted
lazy from raftchaos.common.system.files import Permissions, read_text, write_atomically

type Options = dict[str, Any]
"""Values by the long names of their options, without dashes. That of a repeatable option is a sequence."""

_HEADER: Final = """\
# The settings of earlier runs, which apply until you name them in --forget.
# A consent never applies again. It is listed only so that the next run can say that it has ended.
"""


class Setting(NamedTuple):
    """The rule for an option that is kept."""

    subject: Callable[[Any], object] | None = None
    """Returns what one of several values is about. A new value replaces only the earlier ones with the same subject.

    With None, the option has one value.
    """
    replaces: Collection[str] = ()
    """The settings that are its alternatives."""


class NotKept(Enum):
    """The rule for an option that applies only to the run for which it is typed."""

    CONSENT = auto()
    """It accepts a side effect on what the user had in view then. The next run says that it has ended."""
    ONE_TIME = auto()
    """It says how or on what the command works this time."""


type Rule = Setting | NotKept

ONE_VALUE: Final = Setting()
CUMULATIVE: Final = Setting(subject=lambda value: value)
ONE_PER_NAME: Final = Setting(subject=lambda name_and_value: name_and_value[0])


class Recalled(NamedTuple):
    """The options that apply to a run."""

    options: Options
    kept: list[str]
    """The names of the settings that have a value from an earlier run."""
    earlier_consents: Options

    def ended_consents(self) -> list[str]:
        """Return the earlier consents that were not given again, as they would be typed."""
        ended = []
        for name, earlier in self.earlier_consents.items():
            if earlier is True:
                ended += [] if name in self.options else [f"--{name}"]
            else:
                ended += [f"--{name} {value}" for value in earlier if value not in self.options.get(name, ())]
        return ended


class RememberingCommand(click.Command):
    """A command whose settings outlast a run. It has the option `--forget`, and its callback gets no value of that."""

    def __init__(self, *args: Any, rules: Mapping[str, Rule], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.rules = rules
        forget = click.Option(
            ["--forget"],
            metavar="OPTION",
            multiple=True,
            expose_value=False,
            callback=self._note_forgotten,
            help="Remove the earlier values of this option, named without dashes. Repeatable.",
        )
        self.params.append(forget)

    def _note_forgotten(self, context: click.Context, _: click.Parameter, words: tuple[str, ...]) -> None:
        settings = [name for name, rule in self.rules.items() if isinstance(rule, Setting)]
        names = [word.removeprefix("--") for word in words]
        for name in names:
            if name not in settings:
                raise UsageError(
                    f"found {name[:40]!r} in --forget, expected the name of a setting",
                    hint=spelling_hint(name, settings),
                )
        context.meta[__name__] = frozenset(names)


def option_name(parameter: click.Parameter) -> str:
    """Return the name under which an option is stored."""
    return max(parameter.opts, key=len).removeprefix("--")


def typed_options() -> Options:
    """Return the settings and consents on the command line of the running command."""
    context = click.get_current_context()
    typed = {}
    for name, parameter in _stored_parameters().items():
        if context.get_parameter_source(str(parameter.name)) is click.core.ParameterSource.COMMANDLINE:
            typed[name] = context.params[str(parameter.name)]
    return typed


def forgotten_options() -> frozenset[str]:
    """Return the names in `--forget`."""
    return frozenset(click.get_current_context().meta.get(__name__, ()))


def select(options: Options, names: Iterable[str]) -> Options:
    """Return those of the options that have one of these names."""
    return {name: options[name] for name in names if name in options}


def recall(earlier: Options, typed: Options) -> Recalled:
    """Merge the typed options into the earlier settings that the user has not removed."""
    rules = _rules()
    removed = set(forgotten_options())
    for name in typed:
        if isinstance(rule := rules[name], Setting):
            removed.update(rule.replaces)
    options = dict(typed)
    kept = []
    for name, value in earlier.items():
        rule = rules[name]
        if not isinstance(rule, Setting) or name in removed:
            continue
        if rule.subject is not None:
            merged = _merge_values(value, typed.get(name, ()), rule.subject)
            options[name] = merged
            if len(merged) > len(typed.get(name, ())):
                kept.append(name)
        elif name not in typed:
            options[name] = value
            kept.append(name)
    consents = {name: value for name, value in earlier.items() if rules[name] is NotKept.CONSENT}
    return Recalled(options, kept, consents)


def _merge_values(earlier: Iterable[Any], typed: Collection[Any], subject: Callable[[Any], object]) -> tuple[Any, ...]:
    """Return the earlier values, with the typed ones in the place of those that they replace, or else at the end."""
    by_subject: dict[object, list[Any]] = {}
    for values in (earlier, typed):
        group: dict[object, list[Any]] = {}
        for value in values:
            group.setdefault(subject(value), []).append(value)
        by_subject |= group
    return tuple(value for values in by_subject.values() for value in values)


def print_kept(names: Iterable[str]) -> None:
    """Tell the user which settings of earlier runs apply. Their values may be long or secret, and are left out."""
    if listed := ", ".join(dict.fromkeys(names)):
        print_note(f"note: these earlier settings still apply, until you name them in --forget: {listed}")


def print_ended_consents(recalled: Recalled, consequence: str) -> None:
    """Tell the user which consents of the previous run have ended, and what is left out for lack of them."""
    if ended := recalled.ended_consents():
        print_note(sanitize(f"note: an opt-in is not kept, so {consequence} {' '.join(ended)}. You can give it again"))


def parse_options(document: Mapping[str, Any], file: Path) -> Options:
    """Check stored options as if they were typed, and return their values. Raises `UsageError`."""
    parameters = _stored_parameters()
    options = {}
    for name, value in document.items():
        parameter = parameters.get(name)
        if parameter is None:
            raise UsageError(f"{file}: there is no setting {name!r}", hint=spelling_hint(str(name), list(parameters)))
        if value in (None, [], ""):
            continue
        values = value if parameter.multiple and isinstance(value, list) else [value]
        try:
            words = [_as_words(each, parameter.nargs) for each in values]
            parsed = parameter.type_cast_value(click.get_current_context(), words if parameter.multiple else words[0])
        except click.BadParameter as error:
            raise UsageError(f"{file}: invalid {name}: {error.message}", hint="correct it, or delete it") from None
        if parsed is not False:
            options[name] = parsed
    return options


def _as_words(value: object, count: int) -> str | list[str]:
    words = value if isinstance(value, list) and count > 1 else [value]
    if len(words) != count or not all(isinstance(word, str | int | float) for word in words):
        raise click.BadParameter("expected a text or a number" if count == 1 else f"expected lists of {count} texts")
    return str(value) if count == 1 else list(map(str, words))


def as_document(value: Any) -> Any:
    """Return options, or one of their values, as plain data for YAML."""
    match value:
        case dict():
            return {name: as_document(each) for name, each in value.items()}
        case tuple() | list():
            return list(map(as_document, value))
        case float() if value.is_integer():
            return int(value)
    return value


def check_trusted(file: Path, names: Collection[str]) -> None:
    """Raise `UsageError` if other users can change a file from which these settings, which grant access, would come."""
    if names and not is_trusted(file):
        raise UsageError(
            f"other users can change {file}, so its setting {min(names)} is not used",
            hint=f"give it again, or add --forget {min(names)}",
        )


class OptionsFile(NamedTuple):
    """A file with a section of options for each subject of a folder. It is meant to be committed, so it has no secrets.

    All methods raise `UsageError` or `InvalidDocument` if the file is invalid.
    """

    path: Path

    def sections(self) -> dict[str, dict[str, Any]]:
        """Return the unchecked options of each subject."""
        if not self.path.exists():
            return {}
        problems = Problems()
        documents = read_yaml(read_text(self.path), str(self.path), problems)
        problems.raise_if_any()
        data = (documents[0].data if documents else None) or {}
        if not isinstance(data, dict) or not all(isinstance(section, dict | None) for section in data.values()):
            raise UsageError(f"{self.path} is not a mapping of sections", hint="correct it, or delete it")
        return {str(subject): section or {} for subject, section in data.items()}

    def write(self, subject: str, options: Options, permissions: Permissions | None = None) -> None:
        """Replace a section. The file is written only if that is new or has changed. Raises `HostEnvironmentError`."""
        sections = self.sections()
        section = as_document(options)
        if sections.get(subject) == section:
            return
        text = _HEADER + as_yaml([{**sections, subject: section}])
        try:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            if permissions is None:
                self.path.write_text(text, encoding="utf-8")
            else:
                write_atomically(self.path, text.encode(), permissions)
        except OSError as error:
            raise HostEnvironmentError(f"cannot write {self.path}: {error.strerror}") from error


def _rules() -> Mapping[str, Rule]:
    command = click.get_current_context().command
    assert isinstance(command, RememberingCommand)
    return command.rules


def _stored_parameters() -> dict[str, click.Parameter]:
    rules = _rules()
    parameters = {option_name(parameter): parameter for parameter in click.get_current_context().command.params}
    return {
        name: parameter for name, parameter in parameters.items() if rules.get(name) not in (None, NotKept.ONE_TIME)
    }
