"""`raftchaos peer`: run a peer on this machine."""

import contextlib
import sys
from pathlib import Path

import click

from raftchaos.common.network.address import DEFAULT_API
from raftchaos.node.config import DEFAULT_RAFT_LISTEN, LOG_FORMATS, LOG_LEVELS, peer_settings, read_config
lazy from raftchaos.common.identity.unix_socket import server_socket_path, usage_lock_path
lazy from raftchaos.common.identity.usage_lock import UsageLock
lazy from raftchaos.node.joining.handover import Handover
lazy from raftchaos.peer import start


@click.command("peer")
@click.option("--name", metavar="NAME", help="Name of the peer in the cluster; default: the name of this host.")
@click.option("--listen", metavar="HOST:PORT", help=f"Address of the API; default {DEFAULT_API}.")
@click.option("--raft-listen", metavar="HOST:PORT", help=f"Address for other peers; default {DEFAULT_RAFT_LISTEN}.")
@click.option(
    "--toxiproxy-listen",
    metavar="HOST:PORT",
    help="Address for toxiproxy's API; default: off. Loopback only, unless TOXIPROXY_AUTH_TOKEN is set.",
)
@click.option(
    "--toxiproxy-open",
    is_flag=True,
    default=None,
    help="Allow any address for --toxiproxy-listen without a token. Whoever reaches it controls its proxies.",
)
@click.option(
    "--toxiproxy-config",
    metavar="FILE",
    type=click.Path(),
    help="JSON file with proxies in toxiproxy's format, which are created before --toxiproxy-listen accepts calls.",
)
@click.option(
    "--advertise", metavar="HOST", help="Host at which other peers reach this one; default: the host of --listen."
)
@click.option(
    "--data-dir",
    metavar="DIR",
    type=click.Path(),
    help="Data directory; default: a folder under ~/.local/state/raftchaos that is named after the peer and, for a "
    "peer on loopback, after the path of --config.",
)
@click.option(
    "--plugins",
    metavar="DIR",
    type=click.Path(),
    help="Folder of executables that experiments may use as "
    "faults (see `raftchaos fault types custom`) and probes; default: none.",
)
@click.option(
    "--secrets",
    metavar="DIR",
    type=click.Path(),
    help="Folder with secrets that probes and loads may send: DIR/HOST/NAME for HTTPS requests to HOST, "
    "DIR/HOST:PORT/NAME for plain HTTP on this machine; default: the folder secrets in the data directory.",
)
@click.option(
    "--probe-link-local",
    is_flag=True,
    default=None,
    help="Let probes, loads and proxy faults reach link-local addresses, including cloud metadata services.",
)
@click.option("--label", metavar="KEY=VALUE", multiple=True, help="A label that experiments can select; repeatable.")
@click.option(
    "--objective",
    metavar="METRIC=LIMIT",
    multiple=True,
    help="An upper limit for forecasts, such as latency_p95=300 (ms) or error_ratio=0.01 for each proxy, or "
    """'latency_p95{proxy="redis"}=5' for one; repeatable.""",
)
@click.option(
    "--environment",
    metavar="NAME",
    help="Accept only experiments whose spec says `environment: NAME`, such as prod; default: any.",
)
@click.option(
    "--join",
    metavar="HOST:PORT",
    multiple=True,
    help="API address of a peer of the cluster to join; repeatable, or separated by commas. Every address is tried in "
    "turn, including each address of a name.",
)
@click.option(
    "--observer",
    is_flag=True,
    default=None,
    help="Never become a voter automatically, and so never get the key of the cluster's CA.",
)
@click.option("--voters", metavar="3|5|7", type=int, help="The number of voters of a new cluster; default 3.")
@click.option(
    "--token-file", metavar="FILE", type=click.Path(), help="File with the join token; default: RAFTCHAOS_JOIN_TOKEN."
)
@click.option(
    "--kubernetes-auth",
    is_flag=True,
    default=None,
    help="In the pods of deploy/kubernetes: join with the pod's service account in place of a token, and accept those "
    "of other pods. The first pod of a StatefulSet creates the cluster if there has never been one.",
)
@click.option(
    "--tls-cert",
    metavar="FILE",
    type=click.Path(),
    help="Certificate from your own CA, with --tls-key and --tls-ca; the cluster then creates none.",
)
@click.option(
    "--tls-key", metavar="FILE", type=click.Path(), help="Key of --tls-cert; must be readable only by the peer's user."
)
@click.option("--tls-ca", metavar="FILE", type=click.Path(), help="The CA; it must be used for this cluster only.")
@click.option(
    "--metrics-allow",
    metavar="NETWORK",
    multiple=True,
    help="Network that may read /metrics and the scrape targets without a token, such as 10.0.0.0/8; repeatable.",
)
@click.option(
    "--insecure", is_flag=True, default=None, help="No TLS, no tokens: anyone who can connect controls the peer."
)
@click.option("--log-level", type=click.Choice(LOG_LEVELS), help="Log level on stderr; default info.")
@click.option("--log-format", type=click.Choice(LOG_FORMATS), help="Log format: for people (default), or JSON lines.")
@click.option(
    "--config",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="YAML file with these options, `proxies: [{name, listen, upstream}]` and `notifiers`; flags override it.",
)
@click.option("--for-run", is_flag=True, hidden=True, help="Set by `raftchaos run`, which submits a task right away.")
@click.option("--temporary", is_flag=True, hidden=True, help="Stop when unused. Standard input is the usage lock.")
@click.option(
    "--check-reload",
    nargs=3,
    hidden=True,
    help="Only check that the running peer with this name, data directory and address can reload.",
)
def command(
    config: Path | None,
    for_run: bool,
    temporary: bool,
    check_reload: tuple[str, str, str] | None,
    **flags: object,
) -> int:
    """Run a peer until Ctrl-C or SIGTERM, which also close its proxies. `raftchaos reload` restarts it without that.

    SIGHUP reloads a peer that was started without a terminal, and stops one that was started in a terminal.

    The first peer creates a cluster; others join it. A peer that was a member before finds its cluster from its data
    directory. The leader chooses the voters (see `raftchaos autopilot`). The other peers are observers, which run steps
    and serve the API all the same.

    Connections are encrypted, and each peer has a certificate. A joining peer presents a token to obtain its
    certificate. The OS user who runs a peer needs no token to call that peer from the same machine.

    \b
    Example, three peers on one machine:
      raftchaos peer --name node-1
      raftchaos peer --name node-2 --listen 127.0.0.1:7482 --raft-listen 127.0.0.1:7483 --join 127.0.0.1:7480
      raftchaos peer --name node-3 --listen 127.0.0.1:7484 --raft-listen 127.0.0.1:7485 --join 127.0.0.1:7480
    """
    handover = Handover() if check_reload else Handover.receive()
    config_values = handover.config
    if config_values is None and config is not None:
        config_values = read_config(config)
    flag_values = {name.replace("_", "-"): value for name, value in flags.items()}
    with contextlib.ExitStack() as cleanup:
        settings = peer_settings(flag_values, config_values, config)

        if check_reload:
            start.check_reload(settings, config_values, check_reload)
            return 0
        usage_lock = None
        if temporary:
            usage_lock = UsageLock(usage_lock_path(server_socket_path(settings.listen)), sys.stdin.fileno())
            cleanup.callback(usage_lock.remove)
        # With `eager`, the peer starts its child processes right away instead of on demand.
        return start.run_peer(settings, config_file=config, handover=handover, eager=for_run, usage_lock=usage_lock)
