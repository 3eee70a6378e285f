"""`raftchaos restore`: create a new cluster from a backup, or from the data directory of an early release."""

from pathlib import Path

import click

from raftchaos.cli.options import output_option
from raftchaos.cli.views.nodes import start_advice
from raftchaos.cli.views.output import escape, show
from raftchaos.cli.views.reverts import unconfirmed_exit_code, unconfirmed_parts
from raftchaos.common.system.files import absolute_path
from raftchaos.node.config import DEFAULT_RAFT_LISTEN
lazy from raftchaos.cluster.state.host_settings import HostSettings
lazy from raftchaos.common.system.clock import SystemClock
lazy from raftchaos.node.config import check_name, default_name
lazy from raftchaos.node.joining.join import advertised_address
lazy from raftchaos.peer.conversion.former_scans import SCANS_FILE
lazy from raftchaos.peer.recovery.earlier_release import restore_directory
lazy from raftchaos.peer.recovery.offline import read_backup, restore


@click.command("restore")
@click.argument("file", metavar="FILE", type=click.Path(path_type=Path))
@click.option(
    "--data-dir",
    metavar="DIR",
    required=True,
    type=click.Path(path_type=Path),
    help="A folder that no peer has used, or FILE itself if that is a data directory. The peer starts on it.",
)
@click.option(
    "--name",
    metavar="NAME",
    help="Name of the peer; default: that in the data directory FILE, or the name of this host.",
)
@click.option(
    "--raft-listen",
    metavar="HOST:PORT",
    default=DEFAULT_RAFT_LISTEN,
    show_default=True,
    help="The --raft-listen that the peer will be started with.",
)
@click.option("--advertise", metavar="HOST", help="Host at which other peers reach this one; default: its listen host.")
@output_option
def command(file: Path, data_dir: Path, name: str | None, raft_listen: str, advertise: str | None, output: str) -> int:
    """Create a new cluster of one peer in an empty folder, from the state that `raftchaos backup` saved in FILE.

    Nodes of the old cluster are dropped (peers join anew, each with an empty data directory), and unfinished tasks end
    as halted. The history and active halts are kept, and each host gets its proxies and its drain back when it starts
    or joins under its former name. Do not restart any peer of the old cluster.

    Schedules and suites are kept but suspended, so no fault is injected until `raftchaos schedule resume NAME` or
    `raftchaos suite resume NAME`. A backup holds no values from the environment, so one that needs such a value has to
    be saved again. If faults may have been active at the time of the backup, the cluster is created, but they are named
    and the exit code is 6.

    FILE can also be the data directory of a stopped peer of 0.3.0 or earlier. Its recording, reports and proxies are
    then kept too, as are those of the peers that join with their old directories.

    \b
    Example:
      raftchaos restore cluster.backup --data-dir /var/lib/raftchaos --name node-1
      raftchaos peer --data-dir /var/lib/raftchaos --name node-1
    """
    address = advertised_address(raft_listen, advertise)
    if name:
        check_name(name, "--name")
    if file.is_dir():
        result = restore_directory(
            absolute_path(file), absolute_path(data_dir), name=name, address=address, clock=SystemClock()
        )
    else:
        name = name or default_name()
        check_name(name, "--name")
        result = restore(read_backup(file), absolute_path(data_dir), name=name, address=address, clock=SystemClock())
    cluster_id = result.cluster_id
    peer_name = result.name
    backup = result.saved
    restoration = result.state
    scans_file = data_dir / SCANS_FILE
    has_scans = scans_file.exists()
    # The directories of an early release keep their proxies.
    missing_proxies = {} if file.is_dir() else restoration.undefined_proxies
    data = {
        "cluster": cluster_id,
        "name": peer_name,
        "dataDir": str(data_dir),
        "index": restoration.index,
        "from": {"cluster": backup.cluster, "peer": backup.peer, "index": backup.index, "wallMs": backup.wall_ms},
        "tasksEnded": list(restoration.ended_tasks),
        "nodesDropped": list(restoration.dropped_nodes),
        "hosts": [
            {"name": host.name, "drained": host.drained, "proxies": [proxy.name for proxy in host.proxies]}
            for host in restoration.host_settings
        ],
        "missingProxies": missing_proxies,
        "schedulesSuspended": list(restoration.suspended_schedules),
        "missingSecrets": restoration.missing_secrets,
        "suitesSuspended": list(restoration.suspended_suites),
        "missingSuiteSecrets": restoration.missing_suite_secrets,
        "scansFile": str(scans_file) if has_scans else None,
        "unconfirmedFaults": restoration.unconfirmed_faults,
    }
    schedule_lines = [
        f"suspended the schedule {escape(schedule)}; to let it run again: raftchaos schedule resume {escape(schedule)}"
        for schedule in restoration.suspended_schedules
        if schedule not in restoration.missing_secrets
    ]
    schedule_lines += [
        escape(f"the schedule {schedule} stays suspended: set {', '.join(names)}, and `raftchaos run FILE --replace`")
        for schedule, names in restoration.missing_secrets.items()
    ]
    schedule_lines += [
        escape(f"suspended the suite {suite}; to let it run again: raftchaos suite resume {suite}")
        for suite in restoration.suspended_suites
        if suite not in restoration.missing_suite_secrets
    ]
    schedule_lines += [
        escape(f"the suite {suite} cannot run: set {', '.join(names)}, and `raftchaos suite save FOLDER --replace`")
        for suite, names in restoration.missing_suite_secrets.items()
    ]
    show(
        output,
        data,
        f"created the cluster {cluster_id} with the state of {escape(backup.peer)} at index {backup.index}",
        f"ended {len(restoration.ended_tasks)} unfinished tasks, dropped {len(restoration.dropped_nodes)} nodes",
        *(escape(_describe_host(host)) for host in restoration.host_settings),
        *(
            escape(
                f"a backup of {backup.release} has only the names of the proxies of {node}: {', '.join(names)}. Unless "
                "its configuration file has them, copy proxies.msgpack from its old data directory, or add them again"
            )
            for node, names in missing_proxies.items()
        ),
        *schedule_lines,
        *([f"scans are no longer tasks, so those of the history are now in {escape(scans_file)}"] if has_scans else []),
        start_advice(peer_name, absolute_path(data_dir)),
        *unconfirmed_parts(restoration.unconfirmed_faults),
    )
    return unconfirmed_exit_code(restoration.unconfirmed_faults)


def _describe_host(host: HostSettings) -> str:
    parts = ["stays drained"] if host.drained else []
    if host.proxies:
        parts.append(f"gets back its proxies: {', '.join(proxy.name for proxy in host.proxies)}")
    return f"the peer with the name {host.name} {' and '.join(parts)}"
