"""`raftchaos rollback`: return a stopped peer's data directory to the release that used it before an upgrade."""

import shlex
from pathlib import Path

import click

from raftchaos.cli.options import output_option
from raftchaos.cli.views.output import escape, show
from raftchaos.common.system.files import absolute_path
lazy from raftchaos.cli.peers.data_dirs import only_data_dir
lazy from raftchaos.common.system.clock import SystemClock
lazy from raftchaos.peer.recovery.lost_safeguards import LostSafeguards
lazy from raftchaos.peer.recovery.rollback import Rollback, roll_back


@click.command("rollback")
@click.option(
    "--data-dir",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Data directory of the stopped peer; optional if this machine has only one.",
)
@output_option
def command(data_dir: Path | None, output: str) -> None:
    """Return the data of this machine's stopped peer to the release before its last upgrade.

    Run this with the later release, and then install the earlier one. The cluster's state, reports and audit trail go
    back to the time of the upgrade, and their later versions are kept in the folder rolled-back-N. Proxies, recorded
    metrics, keys and secrets stay. Any faults are reverted first. If the command is interrupted, repeat it.

    If that undoes a drain, a freeze or another restriction, the command names it, and the cluster starts halted.

    \b
    Example:
      systemctl stop raftchaos
      raftchaos rollback
    """
    folder = absolute_path(data_dir or only_data_dir())
    result = roll_back(folder, SystemClock())
    show(output, result, *map(escape, _describe(result, folder)))


def _describe(result: Rollback, data_dir: Path) -> list[str]:
    lines = [
        f"{result.name} has the state that it had before its upgrade from {result.release}",
        f"the later state and audit trail are kept in {data_dir / result.later_data}",
    ]
    if result.lost_safeguards is None:
        lines.append("the later state is unreadable. The cluster starts halted, so that you can repeat any drain first")
    elif result.lost_safeguards:
        lines.append("the cluster starts halted. Repeat these changes, and then run `raftchaos resume`:")
        lines += [f"  {step}" for step in _steps_to_repeat(result.lost_safeguards)]
    if result.needs_new_cluster:
        lines.append(
            f"the cluster's CA has been replaced since. Install {result.release}, run `raftchaos node "
            f"force-new-cluster --data-dir {shlex.quote(str(data_dir))}` on one voter, and let the other hosts rejoin"
        )
    else:
        lines.append(f"install {result.release} and start the peer. Roll back every other upgraded host too")
    return lines


def _steps_to_repeat(lost: LostSafeguards) -> list[str]:
    return [
        *(f"raftchaos node drain {name}" for name in lost.drained_nodes),
        *(f"raftchaos node remove {name}" for name in lost.removed_nodes),
        *(f"raftchaos token revoke {token}" for token in lost.revoked_tokens),
        *(f"suspend, change or delete the schedule {name}" for name in lost.stopped_schedules),
        *(f"suspend, change or delete the suite {name}" for name in lost.stopped_suites),
        *(f"add the freeze {freeze} again" for freeze in lost.freezes),
        *(f"nothing for {task}, which would have run again: the halt ends it" for task in lost.stopped_tasks),
    ]
