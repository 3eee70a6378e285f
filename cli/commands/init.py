"""`raftchaos init`: generate the first experiments for a service, and the configuration of their peer.

The *peer* is the raftchaos server that runs the experiments. It gets one proxy for each dependency of the service. With
`--weak-spots`, the command also writes an *exploration*: an automatic search for the smallest sets of faults that break
the service. An exploration needs one more proxy in front of the service, called the *entry*.
"""

from __future__ import annotations

import asyncio
import shlex
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from raftchaos.address import describe_address_change, is_loopback, parse_address
from raftchaos.cli.local_peer import manual_start_reason
from raftchaos.cli.options import Milliseconds, output_option
from raftchaos.cli.views.output import as_yaml, escape, show
from raftchaos.config import peer_settings, read_config
from raftchaos.errors import Conflict, UsageError
from raftchaos.files import is_locked
from raftchaos.hints import RunCommand
from raftchaos.identity.unix_socket import find_peer_pid

if TYPE_CHECKING:
    from raftchaos.onboarding.experiments import PlannedProxy
    from raftchaos.onboarding.peer import PlannedPeer

_PEER_HEADER: Final = """\
# This peer has a proxy for each dependency of your service. `raftchaos run` starts it in the background if necessary.
# To run it in a terminal of its own: raftchaos peer --config {file}
# Your service connects to `listen` instead of `upstream`, and only while this peer runs.
"""
_EXPERIMENT_HEADER: Final = """\
# {question} Run it: raftchaos run {file} --wait
"""
_OUTAGE_COMMENT: Final = """\
# If your service cannot work during this outage, test only its recovery: add `during: [before, after]` to the probe.
"""
_EXPLORATION_COMMENT: Final = """\
# Your service must pass the header `baggage` on to its dependencies. To check that, use --dry-run instead of --wait.
"""


@click.command("init")
@click.argument("folder", metavar="[DIR]", default="chaos", type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--service", metavar="URL|HOST:PORT", help="Address of your service. Choose a page that uses all its dependencies."
)
@click.option(
    "--depends-on",
    metavar="[NAME=]HOST:PORT",
    multiple=True,
    help="A dependency of the service; may also be https://HOST. Repeatable.",
)
@click.option("--below-ms", metavar="N", type=Milliseconds(1, 59_000), help="Maximum response time, in milliseconds.")
@click.option("--status", metavar="STATUS", help="Expected HTTP status, such as 200; default: 2xx.")
@click.option(
    "--force",
    is_flag=True,
    help="Replace the files of an earlier `init`. Other settings and the addresses of proxies are kept.",
)
@click.option(
    "--weak-spots",
    is_flag=True,
    help="Also write a search for weak spots, and add the proxy that it needs in front of your service.",
)
@output_option
def command(
    folder: Path,
    service: str | None,
    depends_on: tuple[str, ...],
    below_ms: float | None,
    status: str | None,
    force: bool,
    weak_spots: bool,
    output: str,
) -> None:
    """Write the first experiments for your service, and the settings of their peer, to DIR (default: chaos).

    Asks three questions: the address of your service, its dependencies (suggested from the open connections of this
    machine), and what counts as healthy. With --service, --depends-on and --below-ms it asks nothing.

    \b
    Examples:
      raftchaos init
      raftchaos init --service http://127.0.0.1:8080/cart --depends-on 127.0.0.1:6379 --below-ms 500
    """
    from raftchaos.cli.init_prompts import prompt_dependencies, prompt_health_criteria, prompt_service
    from raftchaos.onboarding import explore as onboarding_explore
    from raftchaos.onboarding.clusters import detect_clusters
    from raftchaos.onboarding.experiments import HealthCriteria, generate_experiments, parse_dependency, parse_status
    from raftchaos.onboarding.peer import plan_peer
    from raftchaos.onboarding.service import observe_service, parse_service_location

    is_missing_by_option = {"--service": not service, "--depends-on": not depends_on, "--below-ms": below_ms is None}
    if any(is_missing_by_option.values()) and (sys.stdin is None or not sys.stdin.isatty()):
        missing_options = ", ".join(name for name, is_missing in is_missing_by_option.items() if is_missing)
        raise UsageError(
            f"there is no terminal to ask for {missing_options}",
            hint=RunCommand("for an example with options", "raftchaos init --help"),
        )
    config_file = folder / "peer.yaml"
    _check_overwrite([config_file], force)  # Fail before the user has answered any questions.
    criteria = None if below_ms is None else HealthCriteria(parse_status(status or "2xx"), round(below_ms))
    named_dependencies = [parse_dependency(text) for text in depends_on]
    if service:
        service_location, first_response = asyncio.run(observe_service(parse_service_location(service)))
    else:
        service_location, first_response = prompt_service()
    named_dependencies = named_dependencies or prompt_dependencies(service_location)
    criteria = criteria or prompt_health_criteria(service_location, first_response, status)

    cluster_kinds = asyncio.run(detect_clusters(address for _, address in named_dependencies))
    unsupported_reason = onboarding_explore.unsupported_reason(
        service_location, [address for _, address in named_dependencies]
    )
    if weak_spots and unsupported_reason:
        raise UsageError(f"a search for weak spots {unsupported_reason}", hint="leave out --weak-spots")
    peer = plan_peer(service_location, named_dependencies, config_file, set(cluster_kinds), entry=weak_spots)
    documents = generate_experiments(service_location, criteria, peer.name, peer.proxies)
    if peer.entry:
        documents[onboarding_explore.EXPLORATION_NAME] = onboarding_explore.generate_exploration(
            service_location, criteria, peer.name, peer.entry, peer.proxies
        )
    documents_by_file = {folder / "experiments" / f"{name}.yaml": document for name, document in documents.items()}
    texts = {file: _experiment_text(file, document) for file, document in documents_by_file.items()}
    problems = _validate_and_probe(texts, peer.proxies)
    # `proxy.cluster` is the port range for the proxies of a clustered dependency's servers, or empty.
    problems += [
        f"{proxy.upstream} is {cluster_kinds[proxy.upstream]}, which announces the addresses of its servers: they get "
        f"proxies at {proxy.cluster}, so that clients cannot bypass raftchaos; see `cluster` in {config_file}"
        for proxy in peer.proxies
        if proxy.cluster and proxy.upstream in cluster_kinds
    ]
    if exposed_addresses := [proxy.listen for proxy in peer.proxies if not is_loopback(parse_address(proxy.listen)[0])]:
        problems.append(
            f"anyone who can connect to {', '.join(exposed_addresses)} reaches your dependencies: "
            "allow only your service"
        )
    _check_overwrite(texts, force)
    _write_files(
        {config_file: _PEER_HEADER.format(file=shlex.quote(str(config_file))) + as_yaml([peer.settings]), **texts}
    )
    peer_settings({}, read_config(config_file))  # This raises an error if the written settings are invalid.
    for problem in problems:
        click.echo(f"note: {problem}", err=True)
    search_command = ""
    if not (weak_spots or unsupported_reason):
        arguments = [
            "raftchaos",
            "init",
            str(folder),
            "--service",
            str(service_location),
            "--below-ms",
            str(criteria.below_ms),
        ]
        for name, address in named_dependencies:
            arguments += ["--depends-on", f"{name}={address}"]
        if criteria.status != "2xx":
            arguments += ["--status", str(criteria.status)]
        search_command = shlex.join([*arguments, "--force", "--weak-spots"])
    _show_next_steps(output, config_file, list(texts), peer, search_command)


def _experiment_text(file: Path, document: Mapping[str, Any]) -> str:
    """Return an experiment as YAML, with introductory comments for the user."""
    spec = document["spec"]
    header = _EXPERIMENT_HEADER.format(question=spec["description"], file=shlex.quote(str(file)))
    if "explore" in spec:
        header += _EXPLORATION_COMMENT
    elif spec["steps"][0]["scenario"] != "latency":
        header += _OUTAGE_COMMENT
    return header + as_yaml([document])


def _validate_and_probe(texts: Mapping[Path, str], proxies: Iterable[PlannedProxy]) -> list[str]:
    """Validate the experiments, and return any problems found with the service and its dependencies.

    The experiments share one *probe* (a health check of the service), which is run once.

    Raises:
        InvalidDocument: `raftchaos validate` would reject an experiment.
    """
    from raftchaos.model.loader import load_files, resolve
    from raftchaos.onboarding.service import check_readiness

    resolved = resolve(load_files((str(file), text) for file, text in texts.items()))
    return asyncio.run(check_readiness(resolved[0].steady_state[0], [proxy.upstream for proxy in proxies]))


def _check_overwrite(files: Iterable[Path], force: bool) -> None:
    """Raise `Conflict` if one of the files exists, unless `force` is set."""
    existing = [str(file) for file in files if file.exists()]
    if existing and not force:
        raise Conflict(
            f"`init` would overwrite {', '.join(existing)}",
            hint=RunCommand("name another folder, or replace them", "raftchaos init --force"),
        )


def _write_files(texts: Mapping[Path, str]) -> None:
    for file, text in texts.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text, encoding="utf-8")


def _show_next_steps(output: str, config: Path, files: Sequence[Path], peer: PlannedPeer, search_command: str) -> None:
    """Print the written files and the next steps.

    `search_command` is the command that would add an exploration. It is suggested unless it is empty.
    """
    run_command = f"raftchaos run {shlex.quote(str(files[0]))}"
    settings = peer_settings({}, peer.settings)
    reason_for_manual_start = manual_start_reason(settings, peer.settings)
    if reason_for_manual_start:
        first_step = "Start the proxies, in a terminal of its own"
    else:
        first_step = "Start the proxies; this breaks nothing yet"
    if is_locked(settings.data_dir / "lock"):
        first_step = (
            f"Restart the peer, which runs with the old settings: kill {find_peer_pid(settings.listen) or 'PID'}, then"
        )
    start_command = (
        f"raftchaos peer --config {shlex.quote(str(config))}" if reason_for_manual_start else f"{run_command} --dry-run"
    )
    commands = [start_command, f"{run_command} --wait"]
    lines = [
        f"wrote {config}, and {len(files)} experiments in {files[0].parent}",
        "",
        f"1. {first_step}:",
        f"     {start_command}",
        "2. Point your service at them, and restart it:",
        *(f"     {describe_address_change(proxy.listen, proxy.upstream)} ({proxy.name})" for proxy in peer.proxies),
        "3. See whether it survives:",
        f"     {commands[1]}",
        f"   `raftchaos run {shlex.quote(str(config.parent))}` runs all {len(files)} experiments, one after another.",
    ]
    if peer.entry:
        exploration_run_command = f"raftchaos run {shlex.quote(str(files[-1]))}"
        lines += ["4. See what a search for weak spots would cover, then start it:"]
        lines += [f"     {exploration_run_command} --dry-run", f"     {exploration_run_command} --wait"]
    elif search_command:
        lines += [
            "",
            "raftchaos can also search for the fewest faults that break it. To add such a search:",
            f"     {search_command}",
        ]
    data = {
        "files": [str(config), *map(str, files)],
        "proxies": [proxy.to_config() for proxy in peer.proxies],
        "commands": commands,
    }
    show(output, data, escape("\n".join(lines)))
