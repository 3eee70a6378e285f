"""Converts a folder with a generated file for each cell, once, when `raftchaos init --all` finds one."""

import json
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from raftchaos.cli.init.earlier_options import (
    ALL_SERVICES,
    options_file,
    read_earlier_application,
    read_earlier_options,
)
from raftchaos.cli.init.settings import service_settings
from raftchaos.cli.init.watch import Watch
from raftchaos.cli.remembered_options import Options
from raftchaos.common.records.record import to_plain
from raftchaos.experiments.suite_plan import ServiceSettings
from raftchaos.experiments.validation.loader import resolve
from raftchaos.experiments.validation.suite_plan import service_fields
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.conversion import Conversion, EarlierSuite, convert
from raftchaos.suites.planning.experiment_files import instance_parameters, uses_application
from raftchaos.suites.planning.generated_folder import (
    KNOWN_SERVICES_FILE_NAME,
    GeneratedFolder,
    GeneratedService,
    needless_companions,
    read_generated_folder,
    read_known_parts,
)
from raftchaos.suites.planning.suite_file import SuiteFile, add_items, as_list, section


class EarlierFolder(NamedTuple):
    """A generated folder with its stored options."""

    path: Path
    generated: GeneratedFolder
    options: dict[str, ServiceSettings]
    common_options: Options


class ConvertedFolder(NamedTuple):
    """The result of a conversion, whose fields are in the suite already."""

    conversion: Conversion
    needless_files: list[Path]
    """All files to remove once the suite is written."""


def read_earlier_folder(folder: Path, file: SuiteFile) -> EarlierFolder | None:
    """Return what a folder has to convert, if anything. Raises `UsageError` if its stored options are invalid.

    Once a suite lists services, the files beside it are the user's, even if `init --service` has written them.
    """
    if file.lists_services:
        known = read_known_parts(folder)
        return None if known is None else EarlierFolder(folder, GeneratedFolder([], [], known), {}, {})
    generated = read_generated_folder(folder, file.texts)
    if generated is None:
        return None
    common = read_earlier_options(folder, ALL_SERVICES)
    options = {service.name: _stored_settings(service, common) for service in generated.services}
    return EarlierFolder(folder, generated, options, common)


def _stored_settings(service: GeneratedService, common: Options) -> ServiceSettings:
    options = read_earlier_options(
        service.folder, service.name, uses_application=uses_application(service.folder, service.name)
    )
    options["optional"] = [*options.get("optional", ()), *common.get("optional", ())]
    if options.get("outage-seconds") == common.get("outage-seconds"):
        options.pop("outage-seconds", None)
    application = read_earlier_application(service.folder) if "url" in options else None
    instance = instance_parameters(service.folder, service.name) if application else None
    settings = service_settings(service.name, options, application)
    return replace(settings, instance=None if instance is None else json.dumps(instance))


def convert_folder(earlier: EarlierFolder, file: SuiteFile, watch: Watch) -> ConvertedFolder:
    """Add to a suite what its generated folder says, and take the needless experiments out of it."""
    spec = file.spec
    services = section(spec, "services")
    suite = EarlierSuite(
        experiments=resolve(file.documents),
        allow=frozenset(map(Consent, as_list(spec.get("allow")))),
        options=earlier.options,
        listed={name: as_list((fields or {}).get("dependencies")) for name, fields in services.items()},
    )
    conversion = convert(earlier.generated, suite, watch.system, watch.time_ms)
    services.update({settings.name: service_fields(settings) for settings in conversion.services})
    add_items(spec, "never", conversion.never)
    add_items(spec, "skip", json.loads(json.dumps(to_plain(conversion.skip))))
    add_items(spec, "accepted", json.loads(json.dumps(to_plain(conversion.accepted))))
    if "outage-seconds" in earlier.common_options:
        spec.setdefault("outageSeconds", earlier.common_options["outage-seconds"])
    needless_experiments = set(conversion.needless_files)
    file.leave_out(needless_experiments)
    remaining = {path: text for path, text in file.texts.items() if path not in needless_experiments}
    needless = [*conversion.needless_files, *_needless_companions(earlier, remaining)]
    return ConvertedFolder(conversion, [*needless, earlier.path / KNOWN_SERVICES_FILE_NAME])


def _needless_companions(earlier: EarlierFolder, remaining: dict[Path, bytes]) -> list[Path]:
    generated = earlier.generated
    if not (generated.services or generated.emptied_folders):
        return []
    folders = {earlier.path, *generated.emptied_folders, *(service.folder for service in generated.services)}
    needless: list[Path] = []
    for folder in sorted(folders):
        needless += needless_companions(folder, remaining)
        stored = options_file(folder)
        is_emptied = folder in generated.emptied_folders
        if is_emptied or stored.sections().keys() <= {ALL_SERVICES, *earlier.options}:
            needless.append(stored.path)
    return needless
