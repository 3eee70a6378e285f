"""`raftchaos fault`: list fault types and active faults, and inject or revert a fault.

A fault is injected as a task. Each node records how to revert its faults in a file, the *undo journal*.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from raftchaos.cli.completion import complete_fault_type, complete_node, complete_task
from raftchaos.cli.connection import call_peer
from raftchaos.cli.options import CommandGroup, client_options, duration_seconds, output_option, parse_value
from raftchaos.cli.stop_task import stop_task
from raftchaos.cli.task_reports import report_to_show
from raftchaos.cli.views.dry_run import preview_parts
from raftchaos.cli.views.output import escape, show, table, to_builtins
from raftchaos.cli.views.task import task_exit_code, task_parts
from raftchaos.common.errors import InvalidDocument, NotFound, RaftchaosError, Refused, RevertFailed, UsageError
from raftchaos.common.hints import InspectWith
from raftchaos.common.system.files import absolute_path
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.proxy.results.effects import AFFECTED_COUNTER

if TYPE_CHECKING:
    from raftchaos.cluster.client import Client
    from raftchaos.experiments.results.tasks import TaskView

Json = dict[str, Any]
T = TypeVar("T")
_EXIT_NODE_UNREACHABLE = 4
"""The exit code when a node did not respond, so that its active faults are unknown."""


@click.group("fault", cls=CommandGroup)
def command() -> None:
    """List fault types and active faults; inject and revert faults."""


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
    from raftchaos.cli.views.faults import list_types, show_type
    from raftchaos.common.schema.errors import spelling_hint
    from raftchaos.faults.plugins import packages
    from raftchaos.faults.spec.registry import FAULTS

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
    the journal alone. The exit code is 6 if a fault is left over, otherwise 4 if a node did not respond.

    \b
    Example:
      raftchaos fault list --node node-2
    """
    active_faults, errors_by_node = call_peer(peers, lambda client: _fetch_active_faults(client, nodes))
    columns = ["node", "run", "fault", "target", "set by", "journal", "drift", "affected"]
    rows = table(*columns, no_wrap=["node", "fault", "set by", "drift"])
    for node, fault in active_faults:
        cells = map(escape, (node, fault.run, fault.fault, fault.target, fault.origin))
        # The number of requests, processes or resources that the fault has affected.
        affected_count = fault.effect.get(AFFECTED_COUNTER, "-")
        mark = {"": "active", ObservedFault.UNREADABLE: "cannot be read back"}.get(fault.drift_state, fault.drift_state)
        rows.add_row(*cells, "yes" if fault.in_journal else "no", escape(mark), str(affected_count))
    error_lines = [f"{escape(node)} did not respond: {escape(problem)}" for node, problem in errors_by_node.items()]
    data = {
        "faults": [{"node": node, **to_builtins(fault)} for node, fault in active_faults],
        "unreachableNodes": errors_by_node,
    }
    if active_faults:
        show(output, data, rows, *error_lines)
    else:
        conclusion = "it is unknown whether it has active faults" if errors_by_node else "no active faults"
        show(output, data, *error_lines, conclusion)
    if any(fault.drift_state == ObservedFault.LEFT_OVER for _, fault in active_faults):
        return RevertFailed.spec.exit_code
    return _EXIT_NODE_UNREACHABLE if errors_by_node else 0


@command.command("inject")
@click.argument("type_", metavar="TYPE", shell_complete=complete_fault_type)
@click.option(
    "--node",
    "nodes",
    multiple=True,
    metavar="NODE",
    shell_complete=complete_node,
    help="Node to inject it on; default: the only one. Repeatable.",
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
@click.option("--environment", metavar="NAME", help="The environment of the nodes, if their peers have one.")
@click.option(
    "--duration", type=duration_seconds, metavar="TIME", help="Duration of the fault, such as 90s or 5m; default 60s."
)
@click.option("--wait", is_flag=True, help="Follow the task until it ends; the exit code is its outcome.")
@click.option("--dry-run", is_flag=True, help="Only show what the fault would affect.")
@client_options
def inject(
    type_: str,
    nodes: tuple[str, ...],
    settings: tuple[str, ...],
    disabled_safeguards: tuple[str, ...],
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
      raftchaos fault inject http_error --node node-1 --set pulse.activeSeconds=5 --set pulse.dormantSeconds=5
    """
    nodes = nodes or call_peer(peers, _only_node)
    step: Json = {"name": type_, "scenario": type_, "parameters": _parse_parameters(settings)}
    if duration is not None:
        step["durationSeconds"] = duration
    spec: Json = {"targetNodes": {"names": list(nodes)}, "steps": [step]}
    if disabled_safeguards:
        spec["safety"] = {"disableSafeguards": list(disabled_safeguards)}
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
@click.option("--all", "everything", is_flag=True, help="Revert every fault of this data directory's peer.")
@click.option(
    "--data-dir",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Data directory of the peer; optional if this machine has only one.",
)
@client_options
def revert(id_: str | None, everything: bool, data_dir: Path | None, peers: str, output: str) -> int:
    """Revert the faults of the task or run ID: the task is cancelled on all its nodes.

    With --all, revert every fault that a peer on this machine left behind. This needs no cluster and no running peer,
    because it follows the undo journal in the data directory. The peer's watchdog process reverts faults in the same
    way, as does the peer when it next starts. The command is safe to repeat. If the peer is running, its runs end as
    interrupted.

    \b
    Examples:
      raftchaos fault revert inject-latency-1a2b3c4d
      raftchaos fault revert --all --data-dir /var/lib/raftchaos
    """
    if everything and id_ is None:
        _revert_offline(data_dir, output)
        return 0
    if id_ is None or everything:
        raise UsageError("expected either an ID or --all", hint="give the ID of a task or run, or --all")
    task = id_.partition("/")[0]
    return stop_task(peers, output, task, lambda client, task_id: client.cancel(task_id, reason="fault revert"))


def _revert_offline(data_dir: Path | None, output: str) -> None:
    """Revert every fault in the undo journal of a local data directory, without a peer."""
    from raftchaos.faults.journal.offline_revert import revert_all
    from raftchaos.peer.config import find_local_data_dir

    folder = absolute_path(data_dir) if data_dir else find_local_data_dir()
    outcome = revert_all(folder)
    data = {"dataDir": str(folder), "reverted": list(outcome.reverted), "notReverted": outcome.problem_by_run}
    if outcome.problem_by_run:
        reasons = "".join(f"\n  {run}: {problem}" for run, problem in outcome.problem_by_run.items())
        failed_runs = f"{len(outcome.problem_by_run)} of {len(outcome.reverted) + len(outcome.problem_by_run)} runs"
        raise RevertFailed(
            f"{failed_runs} could not be reverted, or not recorded as reverted:{reasons}",
            hint="fix these problems and run the command again",
            details=data,
        )
    lines = [f"{escape(run)} is reverted" for run in outcome.reverted]
    # The folder is named, because the default one may not be that of the peer which the user means.
    show(output, data, *(lines or [f"there were no active faults in {escape(str(folder))}"]))


async def _only_node(client: Client) -> tuple[str, ...]:
    """Return the name of the cluster's only node. Raises `UsageError` unless there is exactly one."""
    names = [node.name for node in await client.nodes()]
    if len(names) != 1:
        raise UsageError(f"--node is required; choose one or more of {', '.join(names)}")
    return tuple(names)


async def _inject(client: Client, document: Json, *, wait: bool) -> TaskView:
    from raftchaos.cli.runner import cancel_on_signal, submit_and_wait

    async def submit() -> list[TaskView]:
        return [await _with_short_error_paths(client.submit(document))]

    if wait:
        views = await cancel_on_signal(submit_and_wait(client, submit(), None, []))
    else:
        views = await submit()
    return views[0]


async def _with_short_error_paths(request: Awaitable[T]) -> T:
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


async def _fetch_active_faults(
    client: Client, requested_nodes: tuple[str, ...]
) -> tuple[list[tuple[str, ObservedFault]], dict[str, str]]:
    """Return the active faults with their nodes, and the error of each node that did not respond.

    An empty `requested_nodes` selects all nodes.
    """
    known_nodes = {node.name for node in await client.nodes()}
    unknown_nodes = [name for name in requested_nodes if name not in known_nodes]
    if unknown_nodes:
        raise NotFound(f"there is no node {unknown_nodes[0]!r}", hint=InspectWith("raftchaos node list", "the nodes"))
    names = list(requested_nodes) or sorted(known_nodes)
    # The contacted peer forwards each request to its node, because this command may have no route or token for the
    # other nodes, for example when it runs in a pod.
    responses = await asyncio.gather(*(client.active_faults(node=name) for name in names), return_exceptions=True)
    active_faults: list[tuple[str, ObservedFault]] = []
    errors_by_node: dict[str, str] = {}
    for name, response in zip(names, responses, strict=True):
        if isinstance(response, RaftchaosError):
            errors_by_node[name] = str(response)
        elif isinstance(response, BaseException):
            raise response
        else:
            active_faults += [(name, fault) for fault in response]
    return active_faults, errors_by_node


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
