"""`raftchaos dashboards`: export the Prometheus job, the alerts and the Grafana dashboards that monitor a cluster."""

import grp
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import click

from raftchaos.cli.options import CommandGroup, client_options
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.remembered_options import (
    ONE_VALUE,
    NotKept,
    Options,
    OptionsFile,
    RememberingCommand,
    Rule,
    check_trusted,
    forgotten_options,
    parse_options,
    print_kept,
    recall,
    typed_options,
)
from raftchaos.cli.views.output import escape, format_utc, print_note, show
from raftchaos.common.errors import RaftchaosError, UsageError
from raftchaos.common.network.address import parse_address
from raftchaos.common.text import join_names
lazy from raftchaos.cli.views.kept_files import print_kept_files
lazy from raftchaos.monitoring.dashboards.export import (
    DEFAULT_RUNBOOKS_URL,
    READABLE_FILE,
    export,
    exported_files,
    exported_runbooks,
)
lazy from raftchaos.monitoring.dashboards.prometheus_job import (
    ExportedJob,
    ScrapedCluster,
    export_job,
    exported_dns_address,
    read_cluster,
)

_RULES: Final[dict[str, Rule]] = {
    "group": ONE_VALUE,
    "dns-name": ONE_VALUE,
    "runbooks": ONE_VALUE,
    # If --no-job were kept, one export without a peer would end the renewals of the token.
    **dict.fromkeys(("no-job", "peer", "insecure", "output"), NotKept.ONE_TIME),
}
_OPTIONS_FILE_NAME: Final = "export.yaml"
_SECTION: Final = "export"


@click.group("dashboards", cls=CommandGroup)
def command() -> None:
    """Export a Prometheus job, alerts and Grafana dashboards."""


@command.command("export", cls=RememberingCommand, rules=_RULES)
@click.argument("folder", metavar="DIR", type=click.Path(file_okay=False, path_type=Path))
@click.option("--group", metavar="NAME", help="Group of Prometheus' user, which may then read the token.")
@click.option(
    "--dns-name",
    "dns_address",
    metavar="NAME:PORT",
    help="A name for the API of some or all peers, at which Prometheus asks for its targets; default: today's voters.",
)
@click.option("--runbooks", metavar="URL", help="URL of the page docs/guides/runbooks.md, for links in the alerts.")
@click.option("--no-job", is_flag=True, help="Leave out the job, the CA and the token. This needs no peer.")
@client_options
def export_command(folder: Path, no_job: bool, peers: str, output: str, **_: str | None) -> None:
    """Write the files with which Prometheus and Grafana monitor your cluster to DIR.

    DIR/prometheus/raftchaos.yml is a complete configuration. Its job discovers all peers, and comes with the cluster's
    CA and a token that can only read. This needs a running peer and the role admin.

    With --dns-name, the job keeps working when all hosts are replaced, as long as the name leads to a live peer. If the
    peers have certificates from your own CA, these must include the name.

    Repeating the command replaces the files that you have not edited. An edited one stays, and its new version is
    written beside it. Earlier settings still apply, until you name them in --forget. The token is renewed once half of
    its year has passed, and the old one is revoked when the new one is first used.

    \b
    Example:
      raftchaos dashboards export /etc/prometheus/raftchaos --group prometheus
    """
    folder = folder.absolute()
    typed = typed_options()
    _check_options(typed)
    try:
        cluster = None if no_job else call_peer(peers, read_cluster)
    except RaftchaosError:
        print_note("Nothing was exported, because the job needs a peer's response. --no-job exports the other files.")
        raise
    options_file = OptionsFile(folder / _OPTIONS_FILE_NAME)
    recalled = recall(_read_earlier_options(options_file, cluster), typed)
    print_kept(recalled.kept)
    options = recalled.options
    if cluster is not None:
        check_trusted(options_file.path, {"group"}.intersection(recalled.kept))
        _check_options(options)
    dns_address = options.get("dns-name")
    if dns_address is not None and cluster is not None and cluster.authorities is None:
        raise UsageError(
            "found --dns-name, but peers that run with --insecure respond only under their own names",
            hint="leave out --dns-name, or add --forget dns-name",
        )
    generated = exported_files(folder)
    paths = [str(file) for file in export(generated, options.get("runbooks", DEFAULT_RUNBOOKS_URL))]
    options_file.write(_SECTION, options, READABLE_FILE)
    if cluster is None:
        show(output, {"files": paths, "kept": generated.kept}, *map(escape, paths))
    else:
        gid = _group_id(options["group"]) if "group" in options else None
        is_private = gid is None and "group" in forgotten_options()
        job = call_peer(
            peers,
            lambda client: export_job(client, cluster, generated, gid, time.time(), dns_address, is_private=is_private),
            warn_if_stale=False,
        )
        paths += job.files
        lines = [*map(escape, paths), "", *map(escape, _describe_job(job, dns_address))]
        show(output, {"files": paths, "kept": generated.kept, "job": job}, *lines)
    print_kept_files(generated.kept)


def _read_earlier_options(file: OptionsFile, cluster: ScrapedCluster | None) -> Options:
    """Return the stored options. A release before 0.6.0 has left them only in the files that it has exported."""
    if file.path.exists():
        return parse_options(file.sections().get(_SECTION, {}), file.path)
    folder = file.path.parent
    found = {"dns-name": exported_dns_address(folder, cluster), "runbooks": exported_runbooks(folder)}
    return {name: value for name, value in found.items() if value is not None}


def _check_options(options: Options) -> None:
    if "dns-name" in options:
        parse_address(options["dns-name"], what="--dns-name")
    if "group" in options:
        _group_id(options["group"])


def _group_id(name: str) -> int:
    try:
        return grp.getgrnam(name).gr_gid
    except KeyError:
        raise UsageError(
            f"there is no group {name!r} on this machine",
            hint="install Prometheus first, or leave out --group and add --forget group",
        ) from None


def _describe_job(job: ExportedJob, dns_address: str | None) -> Iterator[str]:
    yield f"Prometheus will ask {dns_address or join_names(list(job.discovery_nodes))} for the list of peers."
    if len(job.discovery_nodes) == 1:
        yield "Export again when more voters have joined, so that it does not depend on one peer."
    if job.loopback_nodes:
        names = join_names(list(job.loopback_nodes))
        yield f"Only a Prometheus on the same machine can scrape the peers on loopback: {names}."
    if job.token is None:
        yield "The peers run with --insecure, so the job has no CA and no token."
        return
    subject = "The new token" if job.token.is_new else "The existing token"
    expiry = format_utc(job.token.expires_ms / 1000)
    yield f"{subject} {job.token.name} can only read. Export again before it expires at {expiry}."
    if not job.token.is_shared:
        yield "Only you can read its file. If Prometheus runs as another user, name that user's group with --group."
