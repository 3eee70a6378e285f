"""`raftchaos fault`: list fault types and active faults, and inject or revert a fault.

A fault is injected as a task.
"""

from collections.abc import Awaitable
from pathlib import Path
from typing import Any
lazy from concurrent.futures import ThreadPoolExecutor

import click

from raftchaos.cli.completion import complete_fault_type, complete_node, complete_task
from raftchaos.cli.options import (
    CommandGroup,
    client_options,
    duration_seconds,
    output_option,
    parse_value,
    scoped_client_options,
)
from raftchaos.cli.peers.connection import call_peer, name_remote_cluster
from raftchaos.cli.peers.kubernetes_intent import check_context_is_meant
from raftchaos.cli.tasks.stop_task import stop_task
from raftchaos.cli.tasks.task_reports import report_to_show
from raftchaos.cli.views.dry_run import preview_parts
from raftchaos.cli.views.output import escape, print_note, show, table, to_builtins
from raftchaos.cli.views.reverts import unconfirmed_exit_code, unconfirmed_parts
from raftchaos.cli.views.task import task_exit_code, task_parts
from raftchaos.client.active_faults import fetch_faults
from raftchaos.cluster.state.unconfirmed import UnconfirmedStatus, node_names
from raftchaos.common.errors import InvalidDocument, NotFound, RaftchaosError, Refused, RevertFailed, UsageError
from raftchaos.common.hints import InspectWith
from raftchaos.common.schema.fault_type import SPEAKS_HTTP_PARAMETER
from raftchaos.common.system.files import absolute_path
from raftchaos.common.text import format_names
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.proxy.results.effects import AFFECTED_COUNTER
lazy from raftchaos.cli.signals import cancel_on_signal
lazy from raftchaos.cli.tasks.runner import submit_and_wait
lazy from raftchaos.cli.views.faults import list_types, show_type
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.other_members import ask_about_other_nodes
lazy from raftchaos.common.identity.local_data_dirs import local_data_dirs
lazy from raftchaos.common.schema.errors import spelling_hint
lazy from raftchaos.faults.journal.offline_revert import OfflineRevertResult, revert_all
lazy from raftchaos.faults.plugins import packages
lazy from raftchaos.faults.spec.registry import FAULTS
lazy from raftchaos.verdicts.results.tasks import TaskView

Json = dict[str, Any]
_EXIT_NODE_UNREACHABLE = 4
"""The exit code when a node did not respond, so that its active faults are unknown."""


@click.group("fault", cls=CommandGroup)
def command() -> None:
    """List fault types and active faults; inject, revert and dismiss faults."""


@command.command("types")
@click.argument("name", required=False, shell_complete=complete_fault_type)
@output_option
def types(name: str | None, output: str) -> None:
    """List the fault types and scenarios, or explain the fault type NAME.

    Needs no peer. The column "here" says whether you can inject the fault on this machine. Only built-in scenarios are
    listed.

    \b
    Examples:
      raftchaos fault types
      raftchaos fault types latency
    """
    packages.load()
    if name is None:
        list_types(output)
        return
    if name not in FAULTS:
        raise NotFound(f"there is no fault {name!r}", hint=spelling_hint(name, FAULTS))
    show_type(name, output)


@command.command("list")
@click.option(
    "--node", "nodes", multiple=True, metavar="NODE", shell_complete=complete_node, help="Only this node; repeatable."
)
@client_options
def list_(nodes: tuple[str, ...], peers: str, output: str) -> int:
    """List the active faults, as each node reads them back from its kernel, processes and proxies.

    The faults are compared with the node's undo journal. A fault is marked "missing" if it is in the journal but not
    active, "leftOver" if it is active but not in the journal, "changing" while it is being injected or reverted, and
    "dormant" if it pulses and is off right now. A fault that cannot be read back, such as a plug-in's, is listed from
    the journal alone.

    The faults of ended runs whose revert is not confirmed follow, including those of lost and removed nodes. The exit
    code is 6 if there is such a fault or if one is left over, otherwise 4 if a node did not respond. A failed
    observer counts for that only if --node names it, because the cluster knows which faults it may have left.

    \b
    Example:
      raftchaos fault list --node node-2
    """
    active_faults, errors_by_node, failed_observers, unconfirmed_faults = call_peer(
        peers, lambda client: fetch_faults(client, nodes)
    )
    unconfirmed_lines = unconfirmed_parts(unconfirmed_faults)
    columns = ["node", "run", "fault", "target", "set by", "journal", "drift", "affected"]
    rows = table(*columns, no_wrap=["node", "fault", "set by", "drift"])
    for node, fault in active_faults:
        cells = map(escape, (node, fault.run, fault.fault, fault.target, fault.origin))
        # The number of requests, processes or resources that the fault has affected.
        affected_count = fault.effect.get(AFFECTED_COUNTER, "-")
        mark = {"": "active", ObservedFault.UNREADABLE: "cannot be read back"}.get(fault.drift_state, fault.drift_state)
        rows.add_row(*cells, "yes" if fault.in_journal else "no", escape(mark), str(affected_count))
    error_lines = [f"{escape(node)} did not respond: {escape(problem)}" for node, problem in errors_by_node.items()]
    if failed_observers:
        error_lines.append(f"failed observers, which did not respond: {escape(format_names(failed_observers))}")
    data = {
        "faults": [{"node": node, **to_builtins(fault)} for node, fault in active_faults],
        "unreachableNodes": errors_by_node,
        "failedObservers": failed_observers,
        "unconfirmedFaults": unconfirmed_faults,
    }
    if active_faults:
        show(output, data, rows, *error_lines, *unconfirmed_lines)
    elif unconfirmed_lines:
        show(output, data, *error_lines, *unconfirmed_lines)
    else:
        conclusion = "it is unknown whether it has active faults" if errors_by_node else "no active faults"
        show(output, data, *error_lines, conclusion)
    if any(fault.drift_state == ObservedFault.LEFT_OVER for _, fault in active_faults):
        return RevertFailed.spec.exit_code
    return unconfirmed_exit_code(unconfirmed_faults) or (_EXIT_NODE_UNREACHABLE if errors_by_node else 0)


@command.command("inject")
@click.argument("type_", metavar="TYPE", shell_complete=complete_fault_type)
@click.option(
    "--node",
    "nodes",
    multiple=True,
    metavar="NODE",
    shell_complete=complete_node,
    help="Node to inject it on; default: the only one, or one that runs the fault's `service`. Repeatable.",
)
@click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="A parameter of the fault, with the "
    "value as JSON or text; NAME may be a path such as pulse.activeSeconds. Repeatable.",
)
@click.option(
    "--disable-safeguard",
    "disabled_safeguards",
    multiple=True,
    metavar="NAME",
    help="A safeguard to switch off, as in `safety: {disableSafeguards: [selfHarm]}`; repeatable.",
)
@click.option(
    "--allow",
    "consents",
    multiple=True,
    metavar="NAME",
    help="A side effect that is accepted: closeDatabaseConnections, disableTls, restartDependency, restartService or "
    "replacePods; repeatable.",
)
@click.option(
    "--http",
    "speaks_http",
    is_flag=True,
    help="The intercepted calls are HTTP or HTTPS, so their connections may be closed without --allow.",
)
@click.option("--environment", metavar="NAME", help="The environment of the nodes, if their peers have one.")
@click.option(
    "--duration", type=duration_seconds, metavar="TIME", help="Duration of the fault, such as 90s or 5m; default 60s."
)
@click.option("--wait", is_flag=True, help="Follow the task until it ends; the exit code is its outcome.")
@click.option("--dry-run", is_flag=True, help="Only show what the fault would affect.")
@scoped_client_options
def inject(
    type_: str,
    nodes: tuple[str, ...],
    settings: tuple[str, ...],
    disabled_safeguards: tuple[str, ...],
    consents: tuple[str, ...],
    speaks_http: bool,
    environment: str | None,
    duration: float | None,
    wait: bool,
    dry_run: bool,
    peers: str,
    output: str,
) -> int:
    """Inject a fault, as a task with one step.

    \b
    Examples:
      raftchaos fault inject latency --set latencyMs=300 --set proxy=payments --duration 30
      raftchaos fault inject network_delay --set service=shop --set dependency=redis
      raftchaos fault inject http_error --node node-1 --set pulse.activeSeconds=5 --set pulse.dormantSeconds=5
    """
    parameters = _parse_parameters(settings)
    if speaks_http:
        parameters[SPEAKS_HTTP_PARAMETER] = True
    check_context_is_meant(peers, has_cluster_names=bool(nodes) or "/" in str(parameters.get("service", "")))
    name_remote_cluster(peers)
    if "service" in parameters and not nodes:
        targets: Json = {"count": 1}
    else:
        targets = {"names": list(nodes or call_peer(peers, _only_node))}
    step: Json = {"name": type_, "scenario": type_, "parameters": parameters}
    if duration is not None:
        step["durationSeconds"] = duration
    spec: Json = {"targetNodes": targets, "steps": [step]}
    if disabled_safeguards:
        spec["safety"] = {"disableSafeguards": list(disabled_safeguards)}
    if consents:
        spec.setdefault("safety", {})["allow"] = list(consents)
    if environment:
        spec["environment"] = environment
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": f"inject-{type_.replace('_', '-')}"},
        "spec": spec,
    }
    if dry_run:
        preview = call_peer(peers, lambda client: _with_short_error_paths(client.preview(document)))
        show(output, preview, *preview_parts(preview))
        return 0 if preview.accepted else Refused.spec.exit_code
    view = call_peer(peers, lambda client: _inject(client, document, wait=wait))
    if wait:
        show(output, view, *task_parts(view, report_to_show(peers, output, view)))
        return task_exit_code(view)
    task_id = view.id
    show(output, view, f"submitted {task_id}", f"`raftchaos fault revert {task_id}` reverts it early")
    return 0


@command.command("revert")
@click.argument("id_", metavar="[ID]", required=False, shell_complete=complete_task)
@click.option("--all", "everything", is_flag=True, help="Revert every fault of your peers on this machine.")
@click.option(
    "--data-dir",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="With --all: only the peer with this data directory.",
)
@scoped_client_options
def revert(id_: str | None, everything: bool, data_dir: Path | None, peers: str, output: str) -> int:
    """Revert the faults of the task or run ID: the task is cancelled on all its nodes.

    With --all, revert every fault of all your peers on this machine. This needs no cluster and no running peer,
    because it follows the undo journals in their data directories. A peer's watchdog process reverts faults in the same
    way, as does the peer when it next starts. The command is safe to repeat. If a peer is running, its runs end as
    interrupted, and it is asked about the rest of its cluster: the exit code is also 6 if another node has left a
    fault behind. Only `raftchaos halt` ends the faults of other machines.

    \b
    Examples:
      raftchaos fault revert inject-latency-1a2b3c4d
      raftchaos fault revert --all --data-dir /var/lib/raftchaos
    """
    if everything and id_ is None:
        return _revert_offline(data_dir, output)
    if id_ is None or everything:
        raise UsageError("expected either an ID or --all", hint="give the ID of a task or run, or --all")
    task = id_.partition("/")[0]
    return stop_task(peers, output, task, lambda client, task_id: client.cancel(task_id, reason="fault revert"))


@command.command("dismiss")
@click.argument("run", metavar="RUN")
@click.option("--reason", default="", help="The reason; stored in the audit trail.")
@client_options
def dismiss(run: str, reason: str, peers: str, output: str) -> None:
    """Stop waiting for the confirmation that the faults of the ended run RUN are reverted.

    This reverts nothing. Use it if the node cannot confirm the revert, such as after its removal, and you have checked
    its machine yourself. The faults then no longer cause the exit code 6, and no longer count toward the limits of
    experiments. They are shown as dismissed, never as reverted. `raftchaos fault list` names the runs.

    \b
    Example:
      raftchaos fault dismiss inject-custom-1a2b3c4d/1/0/node-2/1 --reason "the machine was rebuilt"
    """
    call_peer(peers, lambda client: client.dismiss_fault(run, reason=reason))
    show(output, {"dismissed": run}, f"dismissed {escape(run)}; raftchaos does not know whether its faults have ended")


def _revert_offline(data_dir: Path | None, output: str) -> int:
    """Revert every fault in the undo journal of one data directory, or of all local ones, and return the exit code."""
    if data_dir is None:
        outcomes, error_by_folder = _revert_local_data_dirs()
    else:
        outcomes = {absolute_path(data_dir): revert_all(absolute_path(data_dir))}
        error_by_folder = {}
    reverted = [run for outcome in outcomes.values() for run in outcome.reverted]
    problems = {run: problem for outcome in outcomes.values() for run, problem in outcome.problem_by_run.items()}
    problems |= {str(folder): f"{error.message}; {error.hint}" for folder, error in error_by_folder.items()}
    data = {"dataDirs": list(map(str, outcomes)), "reverted": reverted, "notReverted": problems}
    if problems:
        reasons = "".join(f"\n  {subject}: {problem}" for subject, problem in problems.items())
        raise RevertFailed(
            f"some faults could not be reverted, or not recorded as reverted:{reasons}",
            hint="fix these problems and run the command again",
            details=data,
        )
    lines = [f"{escape(run)} is reverted" for run in reverted]
    if not lines:
        # The folders are named, because the peer that the user means may belong to another user.
        lines.append(f"there were no active faults in {escape(', '.join(map(str, outcomes)))}")
    # This comes last, so that neither its import nor a frozen peer delays a revert.
    other_nodes = ask_about_other_nodes(outcomes)
    for damage in other_nodes.damaged_books:
        print_note(f"warning: {damage.message}")
    if live_faults := [fault for fault in other_nodes.faults if fault.status is UnconfirmedStatus.LIVE]:
        lines.append(f"faults continue on {escape(format_names(node_names(live_faults)))}; `raftchaos halt` ends them")
    if other_nodes.unknown:
        lines.append(
            f"the faults of {escape(format_names(other_nodes.unknown))} are unknown; "
            "run `raftchaos fault list` on a machine whose peer is running"
        )
    show(output, {**data, "unconfirmedFaults": other_nodes.faults}, *lines, *unconfirmed_parts(other_nodes.faults))
    return unconfirmed_exit_code(other_nodes.faults)


def _revert_local_data_dirs() -> tuple[dict[Path, OfflineRevertResult], dict[Path, RaftchaosError]]:
    """Revert the faults of all local data directories in parallel, so that a stuck one does not delay the others.

    Returns:
        The outcome for each directory whose undo journal could be read, and the error for each of the others.

    Raises:
        UsageError: No directory with an undo journal was found.
    """
    with ThreadPoolExecutor() as pool:
        attempts = {folder: pool.submit(revert_all, folder) for folder in local_data_dirs()}
    outcomes = {}
    error_by_folder = {}
    for folder, attempt in attempts.items():
        try:
            outcomes[folder] = attempt.result()
        except NotFound:  # No peer has started in this folder.
            continue
        except RaftchaosError as error:
            error_by_folder[folder] = error
    if not outcomes and not error_by_folder:
        raise UsageError(
            "found no peer of yours on this machine, expected at least one",
            hint="run the command as the user of the peer, or give its folder with --data-dir",
        )
    return outcomes, error_by_folder


async def _only_node(client: Client) -> tuple[str, ...]:
    """Return the name of the cluster's only node. Raises `UsageError` unless there is exactly one."""
    names = [node.name for node in await client.nodes()]
    if len(names) != 1:
        raise UsageError(f"--node is required; choose one or more of {', '.join(names)}")
    return tuple(names)


async def _inject(client: Client, document: Json, *, wait: bool) -> TaskView:
    async def submit() -> list[TaskView]:
        return [await _with_short_error_paths(client.submit(document))]

    if wait:
        views = await cancel_on_signal(submit_and_wait(client, submit(), None, []))
    else:
        views = await submit()
    return views[0]


async def _with_short_error_paths[T](request: Awaitable[T]) -> T:
    """Await `request`, and shorten the field paths in its validation errors to parameter names.

    The request sends an experiment document that was built from command-line options. The user never saw that document,
    so a full path into it would not help.
    """
    try:
        return await request
    except InvalidDocument as error:
        problems = error.details.get("problems", ())
        lines = [f"{_describe_invalid_field(problem['path'])}: {problem['message']}" for problem in problems]
        error.message = "\n  ".join(lines) or error.message
        error.hint = InspectWith("raftchaos fault types [NAME]", "the fault types and their parameters")
        raise


def _describe_invalid_field(path: str) -> str:
    """Return the words that introduce a problem at this path of the generated document.

    A name never stands alone, because a parameter such as `error` would read as a second prefix of the message.
    """
    field = path.partition(".steps[0].")[2] or path
    if field.startswith("parameters."):
        return f'invalid parameter "{field.removeprefix("parameters.")}"'
    return f"invalid {field}"


def _parse_parameters(settings: tuple[str, ...]) -> Json:
    """Parse `NAME=VALUE` settings into nested parameters; a name may be a dotted path. Raises `UsageError`."""
    parameters: Json = {}
    for setting in settings:
        path, equals_sign, text = setting.partition("=")
        *parent_keys, name = path.split(".")
        if not equals_sign or not all((*parent_keys, name)):
            raise UsageError(
                f"found --set {setting!r}, expected NAME=VALUE",
                hint=InspectWith("raftchaos fault types TYPE", "the names"),
            )
        mapping = parameters
        for key in parent_keys:
            mapping = mapping.setdefault(key, {})
            if not isinstance(mapping, dict):
                raise UsageError(
                    f"--set {setting!r} conflicts with an earlier value for {key}", hint="give only one of the two"
                )
        mapping[name] = parse_value(text)
    return parameters
