"""`raftchaos dashboards`: export the Grafana dashboards and Prometheus rules that monitor a cluster."""

from __future__ import annotations

from pathlib import Path

import click

from raftchaos.cli.options import CommandGroup, output_option
from raftchaos.cli.views.output import escape, show


@click.group("dashboards", cls=CommandGroup)
def command() -> None:
    """Export Grafana dashboards and Prometheus rules."""


@command.command("export")
@click.argument("folder", metavar="DIR", type=click.Path(file_okay=False, path_type=Path))
@click.option("--runbooks", metavar="URL", help="URL of the pages in docs/guides/runbooks, for links in the alerts.")
@output_option
def export_command(folder: Path, runbooks: str | None, output: str) -> None:
    """Export the dashboards, their provisioning, and the Prometheus scrape configuration and rules to DIR.

    \b
    Example:
      raftchaos dashboards export /etc/raftchaos/monitoring
    """
    from raftchaos.monitoring.dashboards.export import DEFAULT_RUNBOOKS_URL, export

    paths = [str(file) for file in export(folder, DEFAULT_RUNBOOKS_URL if runbooks is None else runbooks)]
    show(output, {"files": paths}, "\n".join(map(escape, paths)))
