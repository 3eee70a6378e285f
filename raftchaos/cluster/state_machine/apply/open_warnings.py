"""Records the warnings that the nodes report, and announces when one begins, becomes urgent or ends.

A notice is enqueued in the same command that changes the record, so no restart, failover or repeated report can cause
a second one. Only a report or a removal ends a warning. Silence does not.
"""

from msgspec.structs import replace

from raftchaos.cluster.state import results
from raftchaos.cluster.state.notices import NoticeKind
from raftchaos.cluster.state.open_warnings import (
    EndCause,
    OpenWarning,
    WarningReport,
    WordedWarning,
    fitting_warnings,
    needs_announcement,
)
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine.apply import outbox
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.cluster.state_machine.commands import ReportWarnings


def report_warnings(transaction: Transaction, command: ReportWarnings) -> CommandResult:
    """Apply a node's report. A warning of another host, or of an objective that has moved on, is ignored."""
    node = transaction.nodes.get(command.node)
    if node is None or node.incarnation != command.incarnation:
        return results.refuse(
            results.NOT_FOUND, f"this incarnation of {results.quoted(command.node)} is not registered"
        )
    for key, cause in sorted(command.ended.items()):
        known = transaction.open_warnings.get(key)
        if known is not None and _owner(transaction, known.report) == node.name:
            _end(transaction, replace(known, report=replace(known.report, node=node.name)), cause)
    own = [
        warning
        for warning in command.changed
        if warning.report.node == node.name == _owner(transaction, warning.report)
    ]
    for warning in fitting_warnings(transaction.open_warnings, own):
        _record(transaction, warning)
    return results.ok()


def end_orphaned(transaction: Transaction) -> None:
    """End the warnings that the command has left without a node that could ever end them."""
    base = transaction.base
    if not base.open_warnings or (
        transaction.nodes.to_dict() is base.nodes and transaction.objectives.to_dict() is base.objectives
    ):
        return
    for key in sorted(transaction.open_warnings):
        known = transaction.open_warnings[key]
        if _owner(transaction, known.report) is None:
            _end(transaction, known, EndCause.REMOVED)


def _owner(transaction: Transaction, report: WarningReport) -> str | None:
    """Return the node that now decides on a warning, if there is one."""
    if report.objective is None:
        return report.node if report.node in transaction.nodes else None
    stored = transaction.objectives.get(report.objective)
    return None if stored is None else stored.node


def _record(transaction: Transaction, warning: WordedWarning) -> None:
    report = warning.report
    known = transaction.open_warnings.get(report.key)
    announced = None if known is None else known.announced
    if needs_announcement(announced, report):
        kind = NoticeKind.WARNING_BEGAN if announced is None else NoticeKind.WARNING_URGENT
        if outbox.enqueue_warning(transaction, kind, warning):
            announced = report.urgency
    transaction.open_warnings.put(report.key, OpenWarning(report, transaction.context.wall_ms, announced))


def _end(transaction: Transaction, known: OpenWarning, cause: EndCause) -> None:
    transaction.open_warnings.drop(known.key)
    if known.announced is not None:
        warning = WordedWarning(replace(known.report, urgency=known.announced))
        outbox.enqueue_warning(transaction, NoticeKind.WARNING_ENDED, warning, cause)
