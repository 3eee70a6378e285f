"""`raftchaos objective`: manage the queries in PromQL that the peers forecast."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final, get_args
lazy import asyncio

import click
lazy from msgspec.structs import replace

from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, ObjectiveUnit, PrometheusSource
from raftchaos.cli.options import CommandGroup, client_options, header_option
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.objective_insights import findings_lines
from raftchaos.cli.views.output import escape, show, table
from raftchaos.common.errors import Conflict, InvalidDocument, Unreachable, UsageError
lazy from raftchaos.analytics.objective_file import read_model, read_objectives, validate_objectives
lazy from raftchaos.analytics.resources.catalog import Catalog, merge_catalogs
lazy from raftchaos.analytics.resources.discovery import Group, choices_to_store
lazy from raftchaos.analytics.resources.discovery import discover as discover_resources
lazy from raftchaos.analytics.results.resources import Discovery
lazy from raftchaos.cli.series.prometheus_server import present_values
lazy from raftchaos.cli.views.resources import describe_discovery
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.messages.objectives import ObjectiveView, SavedObjectives
lazy from raftchaos.common.system.files import read_text

_DEFAULT_GROUP: Final = "discovered"

_prometheus_option = click.option(
    "--prometheus", "url", required=True, metavar="URL", help="Address at which peers reach Prometheus."
)
_secret_header_option = click.option(
    "--secret-header",
    "secret_headers",
    multiple=True,
    metavar="HEADER=SECRET",
    help="Send a header whose value is the peer's secret of this name, such as Authorization=token; repeatable.",
)
_ca_file_option = click.option(
    "--ca-file", metavar="PATH", help="PEM file on the peers, with the CA certificates of Prometheus."
)


@click.group("objective", cls=CommandGroup)
def command() -> None:
    """Discover, add, list, remove and apply objectives: queries in PromQL that the peers forecast.

    `raftchaos peer --objective METRIC=LIMIT` sets an objective for a metric that the peer records itself.
    """


@command.command("discover")
@_prometheus_option
@click.option("--apply", "saves", is_flag=True, help="Save the resources as objectives, or bring those up to date.")
@click.option(
    "--limit",
    "limits",
    multiple=True,
    metavar="NAME=LIMIT",
    help="Set the limit of a resource, such as disks=80% or, in days, certificates=14; repeatable. Later runs keep it.",
)
@click.option(
    "--skip",
    multiple=True,
    metavar="NAME",
    help="Leave out a resource, and remove its objective; repeatable. Later runs keep that.",
)
@click.option("--include", "included", multiple=True, metavar="NAME", help="Stop skipping a resource; repeatable.")
@click.option(
    "--catalog",
    "catalog_file",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="A file with `resources` of your own, `limits`, and names to `skip`. Later runs keep them.",
)
@click.option(
    "--group",
    default=_DEFAULT_GROUP,
    metavar="NAME",
    help="Use a separate group, as for a second Prometheus. The names of its objectives begin with NAME.",
)
@click.option("--moved", is_flag=True, help="The group's Prometheus has moved to this address.")
@header_option
@_secret_header_option
@_ca_file_option
@client_options
def discover(
    url: str,
    saves: bool,
    limits: tuple[str, ...],
    skip: tuple[str, ...],
    included: tuple[str, ...],
    catalog_file: Path | None,
    group: str,
    moved: bool,
    headers: dict[str, str],
    secret_headers: tuple[str, ...],
    ca_file: str | None,
    peers: str,
    output: str,
) -> None:
    """List what can run out according to Prometheus, such as disks, connections and certificates, with today's usage.

    A peer runs the queries. If none responds, this machine does, which is enough for the list.

    \b
    Example:
      raftchaos objective discover --prometheus http://prometheus:9090 --apply
    """
    server = PrometheusSource(
        url, "up", dict(map(_parse_secret_header, secret_headers)), ca_file, tenant_headers=headers
    )
    _validate_options(Objective(name=_DEFAULT_GROUP, kind=ObjectiveKind.SATURATION, source=server))
    given = _read_catalog(catalog_file, limits, skip)
    name_prefix = "" if group == _DEFAULT_GROUP else f"{group}-"

    def with_choices(stored: Catalog) -> Catalog:
        return merge_catalogs(stored, given, replaces_entries=catalog_file is not None, included=included)

    async def discover_at_peer(client: Client) -> tuple[Catalog, Discovery]:
        listed = await client.objectives_and_catalogs()
        if saves and not moved:
            _check_server_of_group(listed.objectives, group, url)
        catalog = with_choices(listed.catalogs.get(group, Catalog()))
        return catalog, await client.discover_resources(server, catalog, group, name_prefix)

    try:
        catalog, discovery = call_peer(peers, discover_at_peer)
    except Unreachable:
        if saves or secret_headers or ca_file:
            raise
        catalog = with_choices(Catalog())
        discovery = _discover_without_peer(server, catalog, name_prefix)
    parts = describe_discovery(discovery)
    if catalog.skip:
        parts.append(f"Skipped, until you give --include NAME: {escape(', '.join(catalog.skip))}.")
    if not saves:
        if discovery.objectives():
            parts.append("Nothing was saved. Add --apply to have the peers forecast these.")
        show(output, {"discovery": discovery}, *parts)
        return
    # The warnings about a resource end only when the user says so, and not because a file lacks its entry.
    objectives = [*discovery.objectives(), *discovery.without_entry]
    choices = choices_to_store(catalog, discovery, name_prefix)
    saved = call_peer(peers, lambda client: client.save_objectives(objectives, group=group, catalog=choices))
    parts += _describe_changes(saved)
    if saved.added:
        parts.append("Within a few minutes, `raftchaos status` lists what will run out next.")
    show(output, {"discovery": discovery, "saved": saved}, *parts)


@command.command("add")
@click.argument("name")
@_prometheus_option
@click.option("--query", required=True, metavar="PROMQL", help="An instant query, which may return many series.")
@click.option(
    "--kind",
    required=True,
    type=click.Choice([kind.value for kind in ObjectiveKind]),
    help="What the query measures. This selects the types of anomaly.",
)
@click.option(
    "--below", type=float, metavar="LIMIT", help="Each series should stay below this number; reaching it is a breach."
)
@click.option(
    "--above", type=float, metavar="LIMIT", help="Each series should stay above this number; reaching it is a breach."
)
@click.option(
    "--unit",
    type=click.Choice([unit for unit in get_args(ObjectiveUnit) if unit]),
    help="The unit of the query's values, if the names of its metrics do not tell it.",
)
@click.option("--alert-on-anomalies", is_flag=True, help="Raise an alert for anomalies too, not only for the limit.")
@header_option
@_secret_header_option
@_ca_file_option
@client_options
def add(
    name: str,
    url: str,
    query: str,
    kind: str,
    below: float | None,
    above: float | None,
    unit: ObjectiveUnit | None,
    alert_on_anomalies: bool,
    headers: dict[str, str],
    secret_headers: tuple[str, ...],
    ca_file: str | None,
    peers: str,
    output: str,
) -> None:
    """Add the objective NAME, after checking its query. Adding a suspended objective again resumes it.

    \b
    Example:
      raftchaos objective add load --prometheus http://prometheus:9090 --kind saturation --below 8 --query node_load5
    """
    objective = Objective(
        name=name,
        kind=ObjectiveKind(kind),
        source=PrometheusSource(
            url, query, dict(map(_parse_secret_header, secret_headers)), ca_file, tenant_headers=headers
        ),
        below=below,
        above=above,
        unit=unit,
        alert_on_anomalies=alert_on_anomalies,
    )
    _validate_options(objective)
    saved = call_peer(peers, lambda client: client.save_objectives([objective], may_replace=False))
    show(output, saved, *_describe_changes(saved))


@command.command("apply")
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--group",
    metavar="NAME",
    help="Also remove the objectives that were applied with this group before, and are no longer in the file.",
)
@click.option("--no-check", is_flag=True, help="Accept queries that do not work yet. They are unknown until they do.")
@client_options
def apply(file: Path, group: str | None, no_check: bool, peers: str, output: str) -> None:
    """Add or replace the objectives in FILE. If one is refused, nothing changes.

    The file has a list `objectives`. Each entry has a name, kind, prometheus and query, and optionally below or above.

    \b
    Example:
      raftchaos objective apply objectives.yaml --group shop
    """
    objectives = read_objectives(read_text(file), str(file))
    saved = call_peer(peers, lambda client: client.save_objectives(objectives, group=group, check=not no_check))
    show(output, saved, *_describe_changes(saved))


@command.command("list")
@client_options
def list_(peers: str, output: str) -> None:
    """List the objectives, each with its node, its number of series and the state of its data.

    \b
    Example:
      raftchaos objective list
    """
    views = call_peer(peers, lambda client: client.objectives())
    rows = table("objective", "kind", "limit", "node", "series", "data", no_wrap=["objective"])
    for view in views:
        rows.add_row(
            escape(view.objective.name),
            view.objective.kind,
            ", ".join(f"{side} {limit:g}" for side, limit in view.objective.limits.items()) or "-",
            escape(view.node or "-"),
            "-" if view.series_count is None else str(view.series_count),
            view.state.status,
        )
    problems = [
        escape(f"{view.objective.name} is unknown: {view.state.problem}") for view in views if view.state.problem
    ]
    show(output, {"objectives": views}, rows, *problems)


@command.command("remove")
@click.argument("name")
@client_options
def remove(name: str, peers: str, output: str) -> None:
    """Remove the objective NAME. Running experiments that name it continue.

    \b
    Example:
      raftchaos objective remove load
    """
    call_peer(peers, lambda client: client.remove_objective(name))
    show(output, {"removed": name}, f"removed {escape(name)}")


def _check_server_of_group(views: Sequence[ObjectiveView], group: str, url: str) -> None:
    """Raise `Conflict` if a group watches another Prometheus, whose objectives a discovery would replace."""
    sources = [view.objective.source for view in views if view.group == group]
    urls = {source.url.rstrip("/") for source in sources if isinstance(source, PrometheusSource)}
    if urls and url.rstrip("/") not in urls:
        raise Conflict(
            f"the group {group} watches the Prometheus at {min(urls)}, whose warnings would end",
            hint="for a second Prometheus, choose another group with --group NAME; for a new address, add --moved",
        )


def _read_catalog(file: Path | None, limits: tuple[str, ...], skip: tuple[str, ...]) -> Catalog:
    """Return the user's catalog, to which the options add."""
    catalog = Catalog() if file is None else read_model(Catalog, read_text(file), str(file))
    return replace(catalog, limits=catalog.limits | dict(map(_parse_limit, limits)), skip=[*catalog.skip, *skip])


def _parse_limit(text: str) -> tuple[str, float]:
    name, _, limit = text.partition("=")
    try:
        return name, float(limit[:-1]) / 100 if limit.endswith("%") else float(limit)
    except ValueError:
        raise UsageError(f"found --limit {text!r:.100}, expected NAME=LIMIT, such as disks=80%") from None


def _discover_without_peer(server: PrometheusSource, catalog: Catalog, name_prefix: str) -> Discovery:
    return asyncio.run(discover_resources(server, catalog, Group(name_prefix=name_prefix), present_values))


def _validate_options(objective: Objective) -> None:
    """Raise UsageError for an invalid objective. The error quotes no value, since one may be a credential."""
    try:
        validate_objectives([objective], "options")
    except InvalidDocument as error:
        problem = error.details["problems"][0]
        # A path is that of an entry in a file, such as `objectives[0].query`.
        field = problem["path"].partition(".")[2]
        found = f"an invalid value for {field}" if field else "options that cannot be used"
        raise UsageError(f"found {found}, expected {problem['expected']}") from None


def _parse_secret_header(text: str) -> tuple[str, str]:
    header, separator, secret = text.partition("=")
    if not separator:
        raise UsageError(
            "found a --secret-header without =, expected HEADER=SECRET",
            hint="Authorization=token sends the content of HOST/token in the peer's folder of secrets",
        )
    return header, secret


def _describe_changes(saved: SavedObjectives) -> list[str]:
    lines = [f"{change} {escape(name)}" for change, name in saved.changes()]
    lines += [f"{escape(name)} is unchanged" for name in saved.unchanged]
    for name, findings in saved.findings.items():
        lines += findings_lines(name, findings)
    return lines or ["nothing has changed"]
