"""Builds the components that decide for the whole cluster while their peer leads."""

from dataclasses import dataclass
from functools import partial

from raftchaos.leader.cell_recorder import CellRecorder, collect_and_judge
from raftchaos.leader.loop import Leader
from raftchaos.leader.members.autopilot import Autopilot
from raftchaos.leader.members.member_polls import MemberPolls
from raftchaos.leader.members.membership import MembershipManager
from raftchaos.leader.pod_replacements import PodReplacementFinder
from raftchaos.leader.problem_announcer import ProblemAnnouncer
from raftchaos.leader.reporting import Reporting
from raftchaos.leader.scheduler import Scheduler
from raftchaos.leader.suite_runner import SuiteRunner, SuiteSupport, watch_when_free
from raftchaos.node.health.survey import survey_cluster
from raftchaos.peer.components.core import PeerCore
from raftchaos.peer.components.node import NodeComponents
from raftchaos.suites.runs.restarts import restart_after


@dataclass(frozen=True, slots=True)
class LeaderComponents:
    """The components of the leader."""

    loop: Leader
    member_polls: MemberPolls
    membership: MembershipManager
    autopilot: Autopilot
    reporting: Reporting
    scheduler: Scheduler
    problem_announcer: ProblemAnnouncer
    cell_recorder: CellRecorder
    suite_runner: SuiteRunner
    pod_replacements: PodReplacementFinder


def build_leader(core: PeerCore, node: NodeComponents) -> LeaderComponents:
    """Create the components of the leader, which look up targets and warnings through the node."""
    context = core.context
    loop = Leader(context)

    def acting() -> bool:
        return loop.acting

    member_polls = MemberPolls(context, node.member.has_ca_key)
    membership = MembershipManager(context, member_polls)
    autopilot = Autopilot(context, membership, member_polls, acting=acting)
    reporting = Reporting(
        core.settings,
        context,
        cluster=core.replica.config.cluster_id,
        leader=loop,
        clock=core.clock,
        counts=core.counts,
        run_probe=node.monitoring.probe_multiplexer.check_once,
    )
    resolve_pods = node.submissions.resolve_pods
    ask_for_warnings = partial(survey_cluster, context, node.health.own_warnings, node.health.reports)
    cell_recorder = CellRecorder(context, partial(collect_and_judge, context, node.report_collector), acting=acting)
    suite_support = SuiteSupport(
        watch_services=partial(watch_when_free, node.services.mapper.service_map),
        restart_experiment=restart_after,
        resolve_pods=resolve_pods,
        check_targets=node.submissions.check_targets,
        ask_for_warnings=ask_for_warnings,
    )
    return LeaderComponents(
        loop=loop,
        member_polls=member_polls,
        membership=membership,
        autopilot=autopilot,
        reporting=reporting,
        scheduler=Scheduler(context, acting=acting, resolve_pods=resolve_pods, ask_for_warnings=ask_for_warnings),
        problem_announcer=ProblemAnnouncer(context, acting=acting),
        cell_recorder=cell_recorder,
        suite_runner=SuiteRunner(context, suite_support, acting=acting),
        pod_replacements=PodReplacementFinder(context, acting=acting, resolve_pods=resolve_pods),
    )
