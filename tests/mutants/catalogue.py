"""The mechanisms that protect the guarantees, each with a mutation and the tests that catch it."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Mutant:
    """A mutation that disables one mechanism. It locates code by names, so the lines may change.

    `part` lists words. The mutation replaces the first innermost condition in the function that mentions all of them,
    or the innermost statement if `becomes` is a statement. An empty `part` selects the function's whole body.
    """

    name: str
    function: str
    """The location within `raftchaos`, as MODULE:CLASS.METHOD. MODULE alone selects the whole module."""
    part: str
    tests: str
    """Space-separated paths within `tests`. At least one of these tests fails with the mutation."""
    becomes: str = "False"
    """The code that replaces the part."""

    @property
    def file(self) -> str:
        """The module's path in the checkout."""
        return f"raftchaos/{self.function.partition(':')[0].replace('.', '/')}.py"


CORE = " ".join(f"unit/cluster/state_machine/test_{part}.py" for part in ("nodes", "submit", "runs", "ends", "random"))
LEASES = "unit/cluster/leases/test_leases_node.py unit/cluster/leases/test_leases_leader.py"
SCHEDULES = f"{LEASES} unit/cluster/leases/test_leases_random.py"
UNCONFIRMED = "unit/cluster/state_machine/test_unconfirmed_faults.py"
PEERS = "unit/peer/agent"
FAULTS = "unit/faults/test_executor.py"
BOUNDS = "unit/faults/test_cgroups.py"
CORRECTIONS = "unit/cluster/consensus/test_corrections.py"
ELECTIONS = "unit/cluster/consensus/test_elections.py"
FLOW_CONTROL = "unit/cluster/consensus/test_flow_control.py"
STORAGE = "unit/cluster/consensus/test_wal.py"
FULL_DISK = "unit/cluster/consensus/test_full_disk.py"
RECOVERY = "unit/cluster/consensus/test_data_loss_recovery.py"
TRANSCRIPT = "simulation/test_transcripts.py::test_transcript_reproduces_its_output"
JUDGED = "unit/experiments/evaluation/test_steady_state.py unit/experiments/evaluation/test_traffic_verdicts.py"
REQUEST_PLANS = "unit/probes/test_http_requests.py"
SESSIONS = "unit/probes/test_http_session.py"
BASELINES = "unit/experiments/evaluation/test_response_baselines.py"
SHAPES = "unit/probes/test_response_baseline.py"
REDIRECTS = "unit/cluster/planning/test_redirects.py"
SAFEGUARDS = "system/faults/network/test_safeguards.py"
SELECTION = "unit/faults/test_selection.py"
SCAN_LEASE = "unit/scan/proxies/test_trial_host.py"
SCAN_SESSION = "unit/scan/proxies/test_session.py"
SCAN_VERDICT = "unit/scan/results/test_verdict.py"
FROZEN_COMMAND = "unit/scan/targets/test_frozen_command.py"
VOTERS = "unit/cluster/autopilot/test_voters.py"
FAILED_NODES = "unit/cluster/autopilot/test_failed_nodes.py"
AUTOPILOT = "simulation/test_autopilot.py"
OBSERVERS = f"{TRANSCRIPT}[observers_follow_the_next_leader]"
REPLACED = f"{TRANSCRIPT}[a_removed_node_comes_back_as_a_new_member]"


def correction(name: str, function: str, body: str) -> Mutant:
    """Return the mutant that replaces the whole body of one correction of PySyncObj."""
    return Mutant(name, f"cluster.consensus.raft.corrections:{function}", "", CORRECTIONS, body)


MUTANTS = (
    # ---- services by name
    Mutant(
        "a cgroup that holds other programs does not select a service",
        "faults.selection.clients:_is_within",
        "",
        SELECTION,
        "return False",
    ),
    Mutant(
        "a name does not select unrelated programs of several users",
        "faults.selection.lookup:_check_related",
        "",
        SELECTION,
        "return",
    ),
    Mutant(
        "a name is not looked up in an inventory that may lack it",
        "faults.results.inventory:NodeInventory.may_omit",
        "",
        "unit/faults/discovery/test_truncation.py",
        "return False",
    ),
    Mutant(
        "a name is looked up only in the environment of its task",
        "peer.service_lookup:live_nodes",
        "",
        SELECTION,
        "return list(nodes)",
    ),
    Mutant(
        "a dependency is not looked up without a node that may run it",
        "peer.dependency_lookup:DependencyLookup._look_up",
        "silent_nodes",
        "unit/peer/test_dependency_lookup.py",
    ),
    Mutant(
        "the catalog does not keep the inventory of a silent node",
        "peer.service_catalog:ServiceCatalog._update_watches",
        "confirmed_at",
        "unit/peer/test_dependency_lookup.py",
    ),
    # ---- the nodes' reports
    Mutant(
        "an old report does not show that a node is healthy",
        "peer.health.reports:HealthReports._kept_reports",
        "MAX_AGE_SECONDS",
        "unit/peer/test_health_reports.py",
        "True",
    ),
    # ---- the redirects of a task
    Mutant(
        "a halt ends the redirect of an aborted task",
        "cluster.state_machine.apply.halts:halt",
        "stop_redirects",
        REDIRECTS,
        "pass",
    ),
    Mutant(
        "a cancelled task ends its redirect at once",
        "cluster.state_machine.apply.tasks:wind_down",
        "awaits_verdict",
        REDIRECTS,
    ),
    Mutant(
        "redirects must fit the mode and the limits of their task",
        "cluster.planning.admission:_check_redirects",
        "",
        REDIRECTS,
        "return []",
    ),
    Mutant(
        "the limits of a task apply for as long as its redirect",
        "cluster.planning.blast_radius:BlastRadius.__init__",
        "_redirecting_task_ids is_redirect",
        REDIRECTS,
        "self._redirecting_task_ids = set()",
    ),
    Mutant(
        "a redirect begins before its faults",
        "cluster.planning.redirects:gate_on_start",
        "",
        REDIRECTS,
        "return commands",
    ),
    Mutant(
        "a task that holds a redirect does not wait forever for another",
        "cluster.planning.redirects:supervise",
        "GRANT_TIMEOUT_SECONDS",
        REDIRECTS,
    ),
    Mutant(
        "connections are closed only with consent, unless they are HTTP",
        "faults.spec.traffic_access:check_access",
        "needs_consent",
        SAFEGUARDS,
    ),
    Mutant(
        "no fault reads the traffic of a link-local address",
        "faults.spec.traffic_access:check_addresses",
        "",
        SAFEGUARDS,
        "return None",
    ),
    Mutant(
        "a failed redirect is not blamed on the service",
        "experiments.evaluation.redirects:first_failed_redirect",
        "",
        REDIRECTS,
        "return None",
    ),
    Mutant(
        "a service must recover from the start and the end of a redirect",
        "experiments.evaluation.redirects:explain_switch",
        "",
        REDIRECTS,
        "return None",
    ),
    Mutant(
        "the errors at the start of a redirect do not count",
        "experiments.evaluation.task_monitor:TaskMonitor.on_sample",
        "baseline_since_ms",
        REDIRECTS,
    ),
    # ---- leases
    Mutant(
        "lease rule 1: replies from earlier terms do not count",
        "cluster.consensus.raft.node:RaftNode._on_message_with_term",
        "is_from_earlier_term",
        CORRECTIONS,
    ),
    Mutant(
        "lease rule 1: a leader first commits an entry of its own",
        "peer.agent.leader:Leader._may_act",
        "is_announced",
        PEERS,
        "return True",
    ),
    Mutant(
        "lease rule 1: pings from other incarnations are ignored",
        "cluster.leases.leader_leases:LeaderLeases.on_ping",
        "incarnation",
        SCHEDULES,
    ),
    Mutant(
        "lease rule 2: a pong waits until its index is applied",
        "cluster.leases.node_lease:NodeLease._take_effect",
        "commit_index",
        SCHEDULES,
        "True",
    ),
    Mutant("lease rule 3: a lease expires", "cluster.leases.node_lease:NodeLease.check", "_end", SCHEDULES),
    Mutant(
        "lease rule 4: injections check the reaper's epoch",
        "faults.runtime.executor:FaultExecutor._check_may_inject",
        "epoch",
        FAULTS,
    ),
    Mutant(
        "lease rule 4: a node registers only after reverting",
        "peer.agent.registration:Registration.run",
        "_is_clean",
        PEERS,
    ),
    Mutant(
        "lease rule 5: a fenced node gets no pong",
        "cluster.leases.leader_leases:LeaderLeases._may_answer",
        "is_stalled",
        SCHEDULES,
        "return same_incarnation",
    ),
    Mutant(
        "lease rule 5: the fencing delay includes the revert budget",
        "common.limits",
        "NODE_FAILURE_TIMEOUT",
        SCHEDULES,
        "NODE_FAILURE_TIMEOUT: Final = LEASE_SECONDS * CLOCK_DRIFT_FACTOR",
    ),
    Mutant(
        "the short failure timeout counts from the end of a rest",
        "cluster.leases.leader_leases:LeaderLeases.update_resting",
        "awake_since now",
        LEASES,
        "monitor.awake_since = 0.0",
    ),
    Mutant(
        "a node that takes part in a task does not get the failure timeout of a resting one",
        "cluster.leases.leader_leases:LeaderLeases._failure_deadline",
        "awake_since",
        LEASES,
        "True",
    ),
    Mutant(
        "a target of a task does not rest",
        "cluster.leases.participants:participants",
        "update targets",
        f"{TRANSCRIPT}[a_resting_observer_wakes_for_a_task]",
        "pass",
    ),
    Mutant(
        "an observer answers again before it is promoted",
        "cluster.consensus.raft.flow_control:FlowControl.update_followers",
        "_prompt_followers match_index",
        FLOW_CONTROL,
    ),
    Mutant(
        "lease rule 6: leader commands from earlier terms are rejected",
        "cluster.state_machine.apply.dispatch:apply",
        "LeaderCommand",
        CORE,
    ),
    Mutant(
        "a drained node is skipped even if it has failed",
        "cluster.planning.modes:skip_reason",
        "drained",
        "unit/cluster/planning/test_modes.py",
        "node.drained and node.status is not NodeStatus.FAILED",
    ),
    # ---- wrong clocks
    Mutant(
        "log time does not jump during a task",
        "cluster.log_clock:LogClock.wall",
        "MAX_DRIFT_SECONDS",
        "unit/cluster/test_log_clock.py",
    ),
    Mutant(
        "log time does not go back during a task",
        "cluster.state_machine.machine:ReplicatedState.apply",
        "wall_ms",
        CORE,
        "pass",
    ),
    Mutant(
        "peers ignore the dates of certificates",
        "common.identity.tls:_ignore_dates",
        "verify_flags",
        "unit/common/identity/test_certificates.py",
        "pass",
    ),
    Mutant(
        "the token that is exported for Prometheus can only read",
        "monitoring.dashboards.prometheus_job:_find_reusable_token",
        "role",
        "unit/monitoring/dashboards/test_prometheus_job.py",
        "True",
    ),
    Mutant(
        "expired tokens are kept while there is room",
        "cluster.state_machine.apply.access:_evict_expired_tokens",
        "max_valid",
        "unit/cluster/state_machine/test_access.py",
        "len(tokens) >= 1",
    ),
    Mutant(
        "a revoked peer stays revoked",
        "cluster.state_machine.apply.access:revoke_directory",
        "revoked",
        "unit/cluster/state_machine/test_access.py",
        "revoked: dict[str, int] = {}",
    ),
    Mutant(
        "an objective is suspended without its token",
        "cluster.state_machine.objectives:StoredObjective.is_suspended",
        "",
        "unit/cluster/state_machine/test_objectives.py",
        "return False",
    ),
    # ---- replicated decisions
    Mutant(
        "repeated requests are deduplicated",
        "cluster.state_machine.machine:ReplicatedState.apply",
        "request_id",
        "unit/cluster/state_machine/test_machine.py",
    ),
    Mutant(
        "a revert is confirmed only if no node is missing",
        "cluster.reverts.confirmation:_confirmation",
        "",
        "unit/peer/agent/test_revert_check.py",
        "return RevertConfirmation(True, True, tuple(sorted(confirmed)), tuple(unconfirmed), knows_all_nodes)",
    ),
    Mutant(
        "a node confirms only if its undo journal has no open record",
        "peer.agent.agent:Agent.unreverted_faults",
        "",
        "unit/peer/agent/test_revert_check.py",
        "return []",
    ),
    Mutant(
        "the faults of a lost node stay listed",
        "cluster.state_machine.apply.reverts:record_lost_run",
        "",
        UNCONFIRMED,
        "pass",
    ),
    Mutant(
        "a restarted peer reports the faults that remain from before",
        "peer.agent.reconcile:_report_stuck_leftovers",
        "is_leftover is_unreported",
        "unit/peer/agent/test_agent.py",
    ),
    Mutant(
        "the failed revert of a node that was lost counts toward the blast radius",
        "cluster.state_machine.apply.reverts:record_late_failure",
        "REVERT_FAILED",
        UNCONFIRMED,
        "True",
    ),
    Mutant(
        "the faults of a removed node stay listed",
        "cluster.state_machine.apply.nodes:_drop_node",
        "mark_node_removed",
        UNCONFIRMED,
        "_ = reverts.drop_records_of(transaction, node.name)",
    ),
    Mutant(
        "a dismissed fault is not called reverted",
        "cluster.reverts.confirmation:_confirmation",
        "unchecked knows_all_nodes left_behind",
        "unit/cluster/test_revert_confirmation.py",
        "unchecked = left_behind(unchecked); settled = knows_all_nodes and not unconfirmed_nodes and not unchecked",
    ),
    Mutant(
        "only a halt in the log exempts a node from confirming",
        "cluster.reverts.confirmation:exempt_nodes",
        "halted",
        "unit/cluster/test_revert_confirmation.py",
    ),
    Mutant(
        "a node with an unconfirmed run must confirm a committed halt",
        "cluster.reverts.confirmation:exempt_nodes",
        "nodes_to_confirm",
        "unit/peer/agent/test_revert_check.py",
        "return list(nodes_to_confirm(state, None))",
    ),
    Mutant(
        "no node is exempt while a halt is not committed",
        "peer.agent.revert_check:RevertChecker._exempt_nodes",
        "uncommitted",
        "unit/peer/agent/test_revert_check.py",
    ),
    Mutant(
        "no node is exempt according to a state that may be out of date",
        "peer.agent.revert_check:RevertChecker._exempt_nodes",
        "_knows_all_nodes",
        "unit/peer/agent/test_revert_check.py",
    ),
    Mutant(
        "a fault that an exempt node reports is an obstacle",
        "cluster.reverts.confirmation:_reports_faults",
        "",
        "unit/cluster/test_revert_confirmation.py",
        "return False",
    ),
    Mutant(
        "a node confirms nothing for another one of its name",
        "cluster.reverts.confirmation:_identity",
        "",
        "unit/cluster/test_revert_confirmation.py",
        "return _NodeIdentity(name, None)",
    ),
    Mutant(
        "a new node is granted no run of a task that selected a removed one",
        "experiments.state.tasks:Task.may_affect",
        "",
        "unit/cluster/planning/test_replaced_targets.py",
        "return node in self.targets",
    ),
    Mutant(
        "the runs of a removed target are skipped although its name is taken again",
        "cluster.planning.modes:skip_reason",
        "removed_targets",
        "unit/cluster/planning/test_replaced_targets.py",
    ),
    Mutant("no run starts during a halt", "cluster.state_machine.apply.runs:_check_start_request", "halts", CORE),
    Mutant(
        "the limit on affected nodes is enforced",
        "cluster.planning.blast_radius:BlastRadius.find_obstacle",
        "limiting_task",
        CORE,
    ),
    Mutant(
        "runs with overlapping targets wait",
        "cluster.planning.blast_radius:BlastRadius.find_obstacle",
        "shared_targets",
        CORE,
    ),
    Mutant(
        "a one-shot fault that may have happened is not repeated",
        "experiments.state.progress:_may_repeat_lost_run",
        "may_have_happened",
        "unit/cluster/state_machine/test_parts.py",
    ),
    Mutant(
        "sequential mode runs one node at a time",
        "cluster.planning.blast_radius:BlastRadius.find_obstacle",
        "SEQUENTIAL",
        CORE,
    ),
    Mutant(
        "unreverted runs count toward the blast radius",
        "cluster.planning.blast_radius:runs_in_blast_radius",
        "",
        CORE,
        "return [run for run in state.runs.values() if run.live]",
    ),
    Mutant(
        "a start is granted only to the current incarnation",
        "cluster.state_machine.apply.runs:_check_start_request",
        "incarnation",
        CORE,
    ),
    Mutant(
        "a start is granted only once",
        "cluster.state_machine.apply.runs:_check_start_request",
        "PLANNED",
        CORE,
        "run.ended",
    ),
    Mutant(
        "deleted rules do not block the renewal of others",
        "faults.network.nftables:renew",
        "items",
        "system/faults/network/test_many_faults.py",
        "break",
    ),
    Mutant(
        "a frozen delay is ended",
        "faults.network.delay_process:DelayProcess.check",
        "_MAX_SILENCE_SECONDS",
        "system/faults/network/test_delay.py::test_traffic_resumes_if_the_worker_fails",
    ),
    Mutant(
        "a probe is not spared as a scrape",
        "faults.network.exemption_policy:_find_scrapes",
        "lower",
        "system/faults/network/test_exemptions.py::test_no_handshake_is_spared",
    ),
    Mutant(
        "a table with new rules is not deleted",
        "faults.network.nftables:delete",
        "transact",
        "system/faults/network/test_many_faults.py",
        "errors = netlink.transact(groups) if groups else {}",
    ),
    Mutant(
        "a renewal does not wait for the journal lock",
        "faults.runtime.executor:FaultExecutor._renew",
        "renew",
        "unit/faults/test_pulse.py",
        "async with self._journal.locked(): await fault.renew(lease_end)",
    ),
    Mutant(
        "the reaper also reverts in the proxy processes from before an upgrade",
        "faults.journal.plan:UndoPass._revert_on_all_processes",
        "",
        "unit/faults/test_reverts_on_proxies.py",
        "return self._revert_on_data_plane(path, keys)",
    ),
    Mutant(
        "a revert is not confirmed while a proxy process from before an upgrade is silent",
        "proxy.control.draining:DrainingProcess.call",
        "is_alive",
        "unit/proxy/test_handover.py",
    ),
    Mutant(
        "a busy proxy is not taken for dead",
        "proxy.control.supervisor:ProxySupervisor._wait_for_failure",
        "is_hung",
        "unit/proxy/test_process.py",
        "True",
    ),
    Mutant(
        "a fault without effect cannot pass",
        "experiments.evaluation.verdict:_first_weak_fault",
        "effect_count",
        "unit/cluster/state_machine",
    ),
    Mutant(
        "a fault that lost its target cannot pass",
        "experiments.evaluation.exposure:first_unreplaced_target",
        "",
        "verdicts/test_vanishing_targets.py",
        "return None",
    ),
    # ---- faults
    Mutant(
        "the undo record is written before the injection",
        "faults.runtime.executor:FaultExecutor.start",
        "record_open",
        FAULTS,
        "pass",
    ),
    Mutant(
        "a starting peer reverts leftover faults first",
        "peer.lifecycle.start:_run_peer",
        "start_reaper",
        "unit/peer/test_start.py",
        "pass",
    ),
    Mutant(
        "the reaper does not wait for the disk",
        "faults.reaper.main:ReaperJournal.open_records",
        "DISK_TIMEOUT_SECONDS",
        "unit/faults/test_reaper_journal.py",
        "self._cached_records = self._reading.result()",
    ),
    Mutant(
        "reverted runs are marked before the next record",
        "faults.journal.async_store:AsyncUndoJournal.record_open.write",
        "mark_all_done",
        "unit/faults/test_async_undo_journal.py",
        "pass",
    ),
    Mutant(
        "finished records are not reverted again",
        "faults.journal.store:UndoJournal.open_records",
        "unfinished",
        "unit/faults",
        "return list(self.records().values())",
    ),
    Mutant(
        "the limits of parent cgroups apply",
        "faults.stress.cgroups:_ancestry_in_mount",
        "parents",
        BOUNDS,
        "return (folder,)",
    ),
    Mutant("the peer's own disk is not filled", "faults.stress.disk_fill:DiskFill._check_target", "SELF_HARM", BOUNDS),
    Mutant(
        "the peer's own disk is never filled completely",
        "faults.stress.disk_fill:DiskFill._takes_last_block",
        "_critical_contents",
        BOUNDS,
        "return parameters.full",
    ),
    Mutant(
        "a stressor leaves processes for the peer",
        "faults.stress.headroom:check_process_headroom",
        "RESERVED_PROCESSES",
        BOUNDS,
        "workers > headroom",
    ),
    Mutant(
        "an ignored signal does not count as an effect",
        "faults.process.signals:send_and_confirm",
        "is_signal_ignored",
        "system/faults/processes/test_signals_ignored.py",
    ),
    # ---- the log
    Mutant("snapshots are verified by checksum", "common.records.checksummed:unseal", "checksum", STORAGE),
    Mutant(
        "a vote is on disk before it is used",
        "cluster.consensus.storage.wal:DurableJournal.setCurrentTerm",
        "_hard_state",
        STORAGE,
        "pass",
    ),
    Mutant(
        "the log is synced",
        "cluster.consensus.storage.wal:DurableJournal._append_to_file",
        "fdatasync",
        STORAGE,
        "pass",
    ),
    # ---- a full disk
    Mutant("no vote is sent that is not stored", "cluster.consensus.raft.state:RaftState.send", "disk_full", FULL_DISK),
    Mutant(
        "a leader with a full disk steps down",
        "cluster.consensus.raft.full_disk:FullDisk.follow_journal",
        "step_down",
        FULL_DISK,
        "pass",
    ),
    Mutant(
        "a write that found no space does not count as stored",
        "cluster.consensus.storage.wal:DurableJournal._finish_write",
        "complete",
        STORAGE,
    ),
    Mutant(
        "a batch whose sync failed is cut off",
        "cluster.consensus.storage.wal:DurableJournal._append_to_file",
        "ftruncate",
        STORAGE,
        "pass",
    ),
    Mutant(
        "a log whose sync failed is written anew",
        "cluster.consensus.storage.wal:DurableJournal.rewrite",
        "_checkpoint_required",
        STORAGE,
        "pass",
    ),
    Mutant(
        "space is reserved to record a revert",
        "faults.journal.store:UndoJournal._append",
        "reserve",
        "unit/faults/test_journal_full_disk.py",
        "pass",
    ),
    # ---- the corrections of PySyncObj
    correction("earlier terms are rejected", "is_from_earlier_term", "return False"),
    correction("later terms are adopted", "adopt_later_term", "pass"),
    correction("votes count once", "VoteTally.is_new_vote", "return True"),
    correction("the log is truncated only at the first conflict", "keep_matching_entries", "pass"),
    correction("only verified entries are committed", "limit_commit_index", "pass"),
    correction("only synced entries are acknowledged", "acknowledgeable_index", "return verified_index"),
    correction("a rejection costs one round trip", "index_after_rejection", "return state.journal.last_index"),
    correction("committed entries are never truncated", "protect_committed_entry", "pass"),
    correction("a late snapshot keeps the log", "needs_snapshot", "return True"),
    correction("chunks arrive in order", "ChunkSequence.is_next", "return True"),
    correction("a leader counts only its synced entries", "countable_index", "return acknowledged_index"),
    correction("the only voter waits for its sync", "leader_may_tick", "return True"),
    correction("the only voter syncs its no-op", "sync_before_committing_alone", "pass"),
    correction("one membership change at a time", "previous_change_is_committed", "return True"),
    correction("a change is synced before it is sent", "may_send_entries", "return True"),
    correction("the voters are derived from the log", "take_voters_from_log", "pass"),
    Mutant(
        "a deposed leader forwards no decisions",
        "cluster.consensus.raft.node:RaftNode._forwarding_attempt",
        "pop",
        CORRECTIONS,
        "return 0",
    ),
    Mutant(
        "a snapshot lists committed members",
        "cluster.consensus.raft.snapshots:Snapshots.write",
        "configuration_at",
        CORRECTIONS,
        "configuration = state.configuration",
    ),
    Mutant(
        "entries in flight are not sent again",
        "cluster.consensus.raft.flow_control:FlowControl._count",
        "sent_index",
        FLOW_CONTROL,
    ),
    Mutant(
        "old rejections are ignored",
        "cluster.consensus.raft.flow_control:FlowControl.on_reply",
        "attempt",
        FLOW_CONTROL,
        "True",
    ),
    Mutant(
        "a reconnected follower must acknowledge again",
        "cluster.consensus.raft.flow_control:FlowControl.on_connected",
        "progress",
        FLOW_CONTROL,
    ),
    # ---- elections and members
    Mutant(
        "planning does not delay heartbeats",
        "peer.agent.term_planner:TermPlanner.plan",
        "_PLANNING_THREAD",
        "unit/peer/agent/test_term_planner.py",
        "commands, analyses = self._evaluate_and_plan(samples, state, now_ms)",
    ),
    Mutant(
        "a verdict does not delay heartbeats or other tasks",
        "peer.agent.term_planner:TermPlanner.analyze_next",
        "",
        "unit/peer/agent/test_term_planner.py",
        "self._queued_analyses.popitem()[1].run()",
    ),
    Mutant(
        "pre-votes are refused while the leader is alive",
        "cluster.consensus.raft.election_timer:ElectionTimer.on_pre_vote",
        "leader_is_alive",
        ELECTIONS,
        "leader_is_alive = False",
    ),
    Mutant(
        "repeated elections lengthen the timeout",
        "cluster.consensus.raft.election_backoff:ElectionBackoff.on_new_term",
        "factor MAX_FACTOR",
        ELECTIONS,
    ),
    Mutant(
        "the timeout stays long while the leader keeps pausing",
        "cluster.consensus.raft.election_backoff:ElectionBackoff.on_contact",
        "election_min",
        ELECTIONS,
    ),
    Mutant(
        "late heartbeats lengthen the timeout",
        "cluster.consensus.raft.election_backoff:ElectionBackoff.on_contact",
        "PRECAUTION_FACTOR",
        ELECTIONS,
    ),
    Mutant(
        "an observer does not campaign",
        "cluster.consensus.raft.election_timer:ElectionTimer._may_campaign",
        "is_voter",
        ELECTIONS,
    ),
    Mutant(
        "a read is confirmed by a majority",
        "cluster.consensus.raft.read_index:ReadIndex._is_confirmed",
        "",
        ELECTIONS,
        "return True",
    ),
    Mutant(
        "an observer has no vote",
        "cluster.consensus.entries:Configuration.after",
        "members VOTER_CHANGE",
        FLOW_CONTROL,
        "members = voters",
    ),
    Mutant(
        "a removed peer learns of its removal",
        "cluster.consensus.raft.peer_tracker:PeerTracker.follow_log",
        "is_leader",
        FLOW_CONTROL,
    ),
    # ---- restored backups
    Mutant(
        "a copy of a data directory is noticed",
        "cluster.consensus.storage.hard_state:HardStateFile.detect_restore",
        "is_copy",
        STORAGE,
    ),
    Mutant(
        "an older log is noticed",
        "cluster.consensus.storage.hard_state:HardStateFile.detect_restore",
        "log_is_older",
        STORAGE,
    ),
    Mutant(
        "every sync updates the sync marker",
        "cluster.consensus.storage.wal:DurableJournal._write",
        "move_to",
        STORAGE,
        "pass",
    ),
    Mutant(
        "copies of a data directory get different incarnations",
        "peer.agent.data_directory:DataDirectory.begin_incarnation",
        "randbelow",
        "unit/peer/test_shutdown.py",
        "later = previous.incarnation + 1",
    ),
    Mutant(
        "peers detect a forgotten incarnation",
        "peer.lifecycle.peer_replica:PeerReplica.on_peer_message",
        "previous_incarnation",
        "unit/peer/test_peer_membership.py",
        "is_unknown_start = False",
    ),
    Mutant(
        "a leader reports what was acknowledged",
        "cluster.consensus.raft.data_loss_recovery:DataLossRecovery.on_connected",
        "acknowledged_index",
        RECOVERY,
    ),
    Mutant(
        "a recovering peer does not vote",
        "cluster.consensus.raft.node:RaftNode._on_request_vote",
        "recovering",
        RECOVERY,
    ),
    Mutant(
        "a recovering peer confirms no read",
        "cluster.consensus.raft.read_index:ReadIndex.on_ping",
        "recovering",
        RECOVERY,
        "True",
    ),
    Mutant(
        "a recovering peer does not count toward a quorum",
        "cluster.consensus.raft.flow_control:FlowControl._on_acknowledgment",
        "recovering",
        RECOVERY,
    ),
    Mutant(
        "a recovery ends with a new entry",
        "cluster.consensus.raft.data_loss_recovery:DataLossRecovery.advance",
        "_confirmed_index",
        RECOVERY,
        "state.leader is not None",
    ),
    Mutant(
        "no forgotten term is used again",
        "cluster.consensus.raft.data_loss_recovery:DataLossRecovery._continue_without_leader",
        "adopt_term",
        RECOVERY,
        "pass",
    ),
    Mutant(
        "a restored founder follows later members",
        "cluster.consensus.raft.state:RaftState.has_outdated_configuration",
        "",
        RECOVERY,
        "return False",
    ),
    # ---- joining
    Mutant(
        "a new peer does not inherit the membership of its name",
        "peer.lifecycle.join:is_admitted",
        "nodes",
        "simulation/test_newcomer.py",
        "return True",
    ),
    Mutant(
        "only a former voter shuts down as removed",
        "peer.lifecycle.shutdown:ShutdownMonitor.removed",
        "was_admitted",
        REPLACED,
        "return self._replica.removed",
    ),
    Mutant(
        "a refused peer checks whether it was removed",
        "cluster.consensus.transport.tcp:TcpNetwork._on_refusal",
        "on_status_change",
        "unit/cluster/consensus/test_members.py::test_a_peer_that_had_its_removal_but_not_its_commit_learns_it",
        "pass",
    ),
    Mutant(
        "a promotion is confirmed only when it is complete",
        "peer.agent.membership:MembershipManager._promote",
        "change_voter",
        OBSERVERS,
        "pass",
    ),
    # ---- the autopilot
    Mutant(
        "no voter changes without a quorum", "cluster.autopilot.voters:next_voter_change", "failure_tolerance", VOTERS
    ),
    Mutant("a peer with --observer is not promoted", "cluster.autopilot.voters:is_candidate", "observer_only", VOTERS),
    Mutant(
        "only a healthy observer is promoted", "cluster.autopilot.voters:is_candidate", "is_healthy", VOTERS, "True"
    ),
    Mutant("only an active observer is promoted", "cluster.autopilot.voters:is_candidate", "ACTIVE", VOTERS, "True"),
    Mutant(
        "an observer that shuts down is not promoted",
        "cluster.autopilot.voters:is_candidate",
        "departure",
        VOTERS,
        "True",
    ),
    Mutant("a voter that answers is not lost", "cluster.autopilot.voters:is_lost", "is_healthy", VOTERS),
    Mutant("a voter that reloads is not lost", "cluster.autopilot.voters:is_lost", "RELOAD", VOTERS),
    Mutant(
        "a voter is not lost until it is declared failed", "cluster.autopilot.voters:is_lost", "FAILED", VOTERS, "True"
    ),
    Mutant(
        "a voter keeps its vote while there is no candidate",
        "cluster.autopilot.voters:_change_from_odd",
        "candidates",
        VOTERS,
    ),
    Mutant(
        "a failed voter is demoted before its successor is promoted",
        "cluster.autopilot.voters:_change_from_odd",
        "is_lost",
        VOTERS,
    ),
    Mutant("a stopping voter gets a successor", "cluster.autopilot.voters:_change_from_odd", "_is_leaving", VOTERS),
    Mutant(
        "an odd number of voters grows only if it can grow by two",
        "cluster.autopilot.voters:_change_from_odd",
        "len candidates",
        VOTERS,
        "True",
    ),
    Mutant(
        "an odd number of voters grows only while all are healthy",
        "cluster.autopilot.voters:_change_from_odd",
        "all is_healthy",
        VOTERS,
        "True",
    ),
    Mutant(
        "a cluster gets no more voters than it wants",
        "cluster.autopilot.voters:_change_from_even",
        "wanted_voters",
        VOTERS,
        "True",
    ),
    Mutant(
        "a successor comes from another zone",
        "cluster.autopilot.voters:_promotion",
        "zones zone _is_leaving",
        VOTERS,
        "zones = []",
    ),
    Mutant(
        "the last voter with the CA's key is not demoted", "cluster.autopilot.voters:_demotion", "_keeps_ca_key", VOTERS
    ),
    Mutant(
        "a member that cannot vote is not healthy",
        "cluster.autopilot.members:describe_members",
        "can_vote",
        VOTERS,
        "True",
    ),
    Mutant(
        "a member that lags is not healthy",
        "cluster.autopilot.members:describe_members",
        "MAX_LAG_ENTRIES",
        VOTERS,
        "True",
    ),
    Mutant(
        "a voter is not removed for having failed",
        "cluster.autopilot.failed_nodes:removal_times",
        "voters",
        FAILED_NODES,
        "True",
    ),
    Mutant(
        "a node with an unconfirmed fault is not removed for having failed",
        "cluster.autopilot.failed_nodes:nodes_with_open_faults",
        "",
        FAILED_NODES,
        "return set()",
    ),
    Mutant(
        "failed nodes get time to return after an outage",
        "cluster.autopilot.failed_nodes:removal_times",
        "leader_ms",
        FAILED_NODES,
        "earliest_time = 0.0",
    ),
    Mutant(
        "the name of a node that has not failed is not taken",
        "cluster.autopilot.failed_nodes:claim_name",
        "FAILED",
        FAILED_NODES,
    ),
    Mutant(
        "the name of a node that is joining is not taken",
        "cluster.autopilot.failed_nodes:claim_name",
        "_joined_by",
        FAILED_NODES,
    ),
    Mutant(
        "the name of a node that answers is not taken",
        "cluster.autopilot.failed_nodes:claim_name",
        "has_answered",
        f"{AUTOPILOT}::test_a_node_that_answers_keeps_its_name",
    ),
    Mutant(
        "the name of a node that reloads is not taken",
        "cluster.autopilot.failed_nodes:claim_name",
        "RELOAD",
        f"{AUTOPILOT}::test_a_slow_reload_changes_nothing",
    ),
    Mutant(
        "a node whose name was taken does not rejoin",
        "cluster.autopilot.failed_nodes:judge_rejoin",
        "is_revoked NAME_TAKEN",
        FAILED_NODES,
        "pass",
    ),
    Mutant(
        "a node that has returned is not removed",
        "cluster.state_machine.apply.nodes:remove_failed_node",
        "FAILED",
        FAILED_NODES,
    ),
    Mutant(
        "an earlier holder of a name is revoked",
        "cluster.state_machine.apply.nodes:_update_former_nodes",
        "revoke_directory",
        FAILED_NODES,
        "pass",
    ),
    Mutant(
        "a removed node rejoins only with its key",
        "cluster.state_machine.apply.nodes:admit_node",
        "key_hash",
        FAILED_NODES,
    ),
    Mutant(
        "voters change only after a poll",
        "peer.agent.autopilot:Autopilot._confirmed_change",
        "reports",
        f"{AUTOPILOT}::test_only_a_peer_that_answers_replaces_a_voter",
        "return self._expected_change()",
    ),
    Mutant(
        "a poll that has waited is repeated before a change",
        "peer.agent.autopilot:Autopilot._change_voters",
        "reports poll first_reports",
        f"{AUTOPILOT}::test_a_voter_that_fails_while_a_poll_waits_for_another_member_prevents_the_change",
        "reports = first_reports",
    ),
    Mutant(
        "a failed node that answers is not removed",
        "peer.agent.autopilot:Autopilot._remove_one_failed_node",
        "reports",
        f"{AUTOPILOT}::test_a_node_that_answers_is_not_removed",
        "True",
    ),
    Mutant(
        "a stopping voter hands over its vote",
        "peer.agent.autopilot:Autopilot.hand_over_vote",
        "",
        f"{AUTOPILOT}::test_all_hosts_are_replaced_without_a_pause",
        "return",
    ),
    Mutant(
        "a stopping voter catches up before it gives up on a successor",
        "peer.agent.autopilot:Autopilot._expects_change",
        "read_barrier",
        f"{AUTOPILOT}::test_a_stopping_voter_finds_a_successor_that_has_just_joined",
        "pass",
    ),
    Mutant(
        "the autopilot can be turned off",
        "peer.agent.autopilot:Autopilot._is_in_charge",
        "enabled",
        f"{AUTOPILOT}::test_nothing_changes_while_the_autopilot_is_off",
        "True",
    ),
    Mutant(
        "no name is taken while the autopilot is off",
        "peer.agent.membership:MembershipManager._free_name_if_failed",
        "enabled",
        f"{AUTOPILOT}::test_nothing_changes_while_the_autopilot_is_off",
    ),
    Mutant(
        "a removed observer rejoins by itself",
        "peer.lifecycle.rejoin:Rejoiner._try_to_rejoin",
        "",
        f"{AUTOPILOT}::test_a_removed_observer_rejoins_without_a_restart",
        "return None",
    ),
    # ---- what a peer runs
    Mutant(
        "no code is imported from the current directory",
        "common.subprocesses.spawn:python_command",
        "executable",
        "unit/common/subprocesses/test_spawn.py",
        "return [sys.executable, *isolation_flags, *arguments]",
    ),
    Mutant(
        "programs that others can replace are not run",
        "common.subprocesses.spawn:is_replaceable_by_others",
        "trusted_uids is_shared",
        "unit/common/subprocesses/test_spawn.py",
        "link_count > _MAX_SYMLINKS",
    ),
    Mutant(
        "stressor tokens are unique to a peer",
        "faults.stress.process_tree:make_token",
        "owner",
        "unit/faults/test_stressor_helpers.py",
        'return hashlib.sha256(f"{key}@{target}".encode()).hexdigest()[:24]',
    ),
    # ---- which peer a command reaches
    Mutant(
        "the local socket belongs to one network namespace",
        "common.identity.unix_socket:_socket_file_name",
        "_NETWORK_NAMESPACE",
        "unit/common/identity/test_unix_socket.py",
        'namespace = Path("/").stat()',
    ),
    Mutant(
        "a running peer keeps its socket",
        "common.identity.unix_socket:publish_socket",
        "is_listening",
        "unit/common/identity/test_unix_socket.py",
    ),
    Mutant(
        "a login identifies its cluster",
        "cli.contexts:credentials_for",
        "candidate",
        "unit/cli/test_contexts.py",
        "login = None",
    ),
    # ---- upgrades
    Mutant(
        "commands that a member does not know are not proposed",
        "cluster.state_machine.version_gate:check",
        "version",
        "unit/cluster/state_machine/test_version_gate.py simulation/test_releases_side_by_side.py",
    ),
    Mutant(
        "a proposing peer checks the version gate",
        "peer.lifecycle.peer_replica:PeerReplica.propose",
        "version_gate",
        "simulation/test_releases_side_by_side.py",
        "pass",
    ),
    Mutant(
        "the leader checks the version gate",
        "peer.lifecycle.peer_replica:PeerReplica.propose_as_leader",
        "version_gate",
        "simulation/test_releases_side_by_side.py",
        "pass",
    ),
    Mutant(
        "states are compared at the requested index, not at a later one",
        "cluster.state_machine.machine:ReplicatedState._commit",
        "_kept_index",
        f"{PEERS}/test_state_comparison.py",
        "True",
    ),
    Mutant(
        "a peer hashes its state only once it has applied the requested index",
        "peer.agent.state_comparison:StateComparison._answer_if_applied",
        "applied_index",
        f"{PEERS}/test_state_comparison.py",
    ),
    # ---- unauthenticated clients
    Mutant(
        "anonymous connections are evicted before authenticated ones",
        "common.http_server.server:HttpServer.mark_authenticated",
        "caller",
        "unit/common/http_server/test_server.py",
        "pass",
    ),
    Mutant(
        "new connections are spared when callers hold every slot",
        "common.http_server.server:HttpServer._evict_connections",
        "eviction_order",
        "unit/common/http_server/test_server.py",
        "order = [*anonymous, *eviction_order(self._caller_by_connection)]",
    ),
    Mutant(
        "the server leaves file descriptors for the peer",
        "common.http_server.server:_max_connections",
        "getrlimit",
        "unit/common/http_server/test_server.py",
        "return MAX_HTTP_CONNECTIONS",
    ),
    Mutant(
        "the health check syncs a voter's disk",
        "peer.health.readiness:DiskHealth._test_write",
        "fdatasync",
        "unit/peer/test_disk_health.py",
        "pass",
    ),
    Mutant(
        "connections are evicted when file descriptors run out",
        "common.identity.tls_listener:TlsListener._accept",
        "_free_descriptor",
        "unit/common/http_server/test_server.py",
        "pass",
    ),
    Mutant(
        "the oldest of too many handshakes is aborted",
        "common.identity.tls_listener:TlsListener._accept",
        "_max_handshakes",
        "unit/common/identity/test_tls_listener.py",
    ),
    Mutant(
        "a bug closes one connection, not the listener",
        "common.identity.tls_listener:guard_protocol_factory.protocol",
        "",
        "unit/proxy/test_listener.py",
        "return factory()",
    ),
    Mutant(
        "cross-origin requests are refused",
        "peer.api.auth:check_same_origin",
        "_netloc_of",
        "unit/peer/api/test_console.py",
    ),
    Mutant(
        "a scraper needs a token to use an unknown host name",
        "peer.api.auth:Guard._presents_token",
        "",
        "unit/peer/api/test_callers.py",
        "return True",
    ),
    Mutant(
        "other sites cannot frame the console",
        "peer.api.handlers.console",
        "_CONTENT_SECURITY_POLICY",
        "unit/peer/api/test_console.py",
        "_CONTENT_SECURITY_POLICY: Final = \"default-src 'none'\"",
    ),
    Mutant(
        "the webhook accepts only the API server",
        "operator.server:serve_https.review",
        "is_valid_key",
        "unit/peer/test_unauthenticated_requests.py",
    ),
    Mutant(
        "errors do not reveal environment variables",
        "experiments.validation.loader:load_files",
        "problems_with_placeholders",
        "unit/experiments/validation/test_variables.py",
    ),
    Mutant(
        "a console link works only once",
        "peer.console.sessions:Sessions.redeem_link",
        "_link_expiry",
        "unit/peer/console/test_console_server.py",
        "self._link_expiry[code] < self._now()",
    ),
    # ---- scans
    Mutant(
        "the faults of a scan expire",
        "scan.proxies.trial_host:TrialHost.expire",
        "now _lease_end",
        SCAN_LEASE,
    ),
    Mutant(
        "an expired scan is never renewed",
        "scan.proxies.trial_host:TrialHost.execute",
        "has_expired",
        SCAN_LEASE,
    ),
    Mutant(
        "the lease of a scan counts from the sending of its renewal",
        "scan.proxies.trial_host:TrialHost.execute",
        "sent_at",
        SCAN_LEASE,
        "self._lease_end = now + limits.SCAN_LEASE",
    ),
    Mutant(
        "the faults of a scan end without a command",
        "scan.proxies.process:TrialServer._update_proxies",
        "call_later",
        SCAN_SESSION,
        "pass",
    ),
    Mutant(
        "a scan ends when its faults have expired",
        "scan.proxies.session:ProxySession._send",
        "has_expired",
        SCAN_SESSION,
    ),
    Mutant(
        "a scan ends after a long pause",
        "scan.proxies.session:ProxySession._send",
        "MAX_PAUSE_SECONDS",
        SCAN_SESSION,
    ),
    Mutant(
        "a scan that has ended injects nothing",
        "scan.proxies.session:ProxySession._send",
        "end_error",
        SCAN_SESSION,
    ),
    Mutant(
        "a scan reverts its faults at its end",
        "scan.proxies.session:ProxySession.__aexit__",
        "revert_all",
        SCAN_SESSION,
        "pass",
    ),
    Mutant(
        "a command that a frozen scan has suspended is resumed",
        "capture.supervisor:Supervisor",
        "SIGCONT _resume_at monotonic",
        FROZEN_COMMAND,
        "pass",
    ),
    Mutant(
        "a named proxy without a connection prevents a pass",
        "scan.workflow.scan:Scan._unused_proxies",
        "",
        "unit/scan/workflow/test_named_proxy_scans.py",
        "return []",
    ),
    Mutant(
        "an incomplete scan does not pass",
        "scan.results.report:ScanCounts.verdict",
        "is_complete",
        SCAN_VERDICT,
    ),
    Mutant(
        "a scan that tested nothing does not pass",
        "scan.results.report:ScanCounts.verdict",
        "passed_cases",
        SCAN_VERDICT,
        "True",
    ),
    # ---- proxy transparency
    Mutant(
        "an unresponsive address does not block the next",
        "proxy.runtime.upstream:connect",
        "HAPPY_EYEBALLS_DELAY",
        "unit/proxy/test_upstream.py",
        "sock = await start_connection(addresses)",
    ),
    Mutant(
        "messages with ambiguous framing are not parsed",
        "proxy.protocols.http1.parser:_parse_framing",
        "_POSSIBLE_FRAMING_FIELD",
        "unit/proxy/test_transparency.py",
    ),
    Mutant(
        "data after a malformed request head is not parsed",
        "proxy.protocols.http1.framing:RequestReader._read_head",
        "well_formed",
        "unit/proxy/test_transparency.py",
    ),
    Mutant(
        "the fast path replays exchanges before a fault begins",
        "proxy.runtime.fast_path:ExchangeBatch.flush",
        "is_idle",
        "unit/proxy/test_fast_path.py",
        "True",
    ),
    Mutant(
        "the fast path hands over delayed data before a fault ends",
        "proxy.runtime.fast_path:FastPath.catch_up",
        "delay_path",
        "unit/proxy/test_fast_path.py",
    ),
    # ---- HTTP clients
    Mutant(
        "a request is sent only once",
        "common.network.http_client:http_session",
        "_prevent_retry",
        "unit/common/network/test_http_client.py",
        "return aiohttp.ClientSession(base_url, **options)",
    ),
    # ---- notifications, logs and monitoring
    Mutant(
        "a notice is marked as delivered only after delivery",
        "monitoring.notifiers.dispatcher:NoticeDispatcher._deliver",
        "_last_attempted_position",
        "unit/monitoring/notifiers/test_dispatcher.py",
        "self._last_attempted_position = notice.position; self._unrecorded_ids[notice.id] = None",
    ),
    Mutant(
        "a delivery counts only for its own notifier",
        "cluster.state_machine.apply.outbox:notices_delivered",
        "_set_waiting",
        "unit/cluster/state_machine/test_outbox.py",
        "_set_waiting(transaction, notice, ()); pass",  # `pass` makes this a statement rather than a condition.
    ),
    Mutant(
        "the audit trail records only the commands of callers",
        "cluster.state_machine.machine:ReplicatedState._execute",
        "caller",
        "unit/cluster/state_machine/test_audit.py",
        "True",
    ),
    Mutant(
        "a steady load does not fill the log",
        "common.system.logs:TaskLogRateLimiter.allow",
        "_tokens",
        "unit/common/system/test_logs.py",
    ),
    Mutant(
        "an undo journal that others can write is refused",
        "faults.journal.store:UndoJournal.__init__",
        "check_directory_writers",
        "unit/peer/test_start.py",
        "pass",
    ),
    Mutant(
        "a data directory that others can write is refused",
        "peer.agent.data_directory:DataDirectory.__init__",
        "check_directory_writers",
        "system/security/test_modes.py::test_a_data_directory_in_which_others_may_write_is_refused",
        "pass",
    ),
    Mutant(
        "a data directory of another version is left untouched",
        "peer.agent.data_directory:DataDirectory.__init__",
        "check_format_versions",
        "unit/peer/test_stored_formats.py",
        "pass",
    ),
    Mutant(
        "a hanging service is detected when its clients give up",
        "proxy.protocols.http1.tracker:Http1Tracker.poll",
        "_progress_at_last_poll",
        "unit/proxy/test_unanswered.py",
    ),
    Mutant(
        "earlier successes do not hide an outage",
        "analytics.health:_spans_of_score",
        "has_requests",
        "unit/analytics/test_health_spans.py",
    ),
    Mutant(
        "a schedule adds no fault to a node with a breach",
        "peer.agent.scheduler:Scheduler._fire",
        "run_despite_warnings",
        "unit/peer/agent/test_scheduler.py",
    ),
    Mutant(
        "unread traffic is not taken for silence",
        "analytics.recording.uptime:Uptime.advance_watermark",
        "",
        "unit/analytics/test_recording_of_proxies.py",
        "pass",
    ),
    Mutant(
        "the analyst responds on a busy machine",
        "analytics.analyst.supervisor:AnalystProcess._update_priority",
        "set_priority",
        "unit/analytics/test_analyst.py",
        "pass",
    ),
    Mutant(
        "a paused analyst runs again for a disk that fills",
        "analytics.analyst.supervisor:AnalystProcess._check_reading",
        "is_over _is_assessment_pending",
        "unit/analytics/test_pauses.py",
        "is_over",
    ),
    Mutant(
        "a gap in the audit trail is reported",
        "monitoring.audit_file:AuditFile._append",
        "previous_index",
        "unit/monitoring/test_audit_file.py",
    ),
    Mutant(
        "probes cannot reach cloud metadata services",
        "probes.runtime.unprivileged_ops:start_connect",
        "is_link_local",
        "unit/probes/test_unprivileged_ops.py",
    ),
    Mutant(
        "an alert that does not exist does not count as silent",
        "probes.probers.prometheus:find_firing_alert",
        "missing_names",
        "unit/probes/test_response_checks.py",
    ),
    # ---- verdicts
    Mutant(
        "the wording of a refusal is not replicated",
        "cluster.state_machine.dedup:ResultCache.remember",
        "data pack",
        "unit/cluster/state_machine/test_rewording.py",
        "data = pack(result)",
    ),
    Mutant(
        "a stale verdict is refused",
        "cluster.state_machine.apply.tasks:finish_task",
        "revision",
        "unit/cluster/state_machine/test_verdicts.py",
    ),
    Mutant(
        "a task whose samples were lost cannot pass",
        "experiments.evaluation.evaluator:SteadyStateEvaluator.has_lost_samples",
        "",
        "unit/peer/agent/test_term_planner.py",
        "return False",
    ),
    Mutant(
        "an error in the evaluation reverts the faults",
        "cluster.planning.after_error:plan_after_error",
        "REVERTING",
        "unit/cluster/planning/test_after_error.py",
    ),
    Mutant(
        "metrics that may have missed a failure cannot pass",
        "experiments.evaluation.metric_series:MetricSeries.blind_spot",
        "",
        "verdicts/test_metrics_lag.py",
        "return None",
    ),
    Mutant(
        "an experiment without a hypothesis cannot pass", "experiments.evaluation.verdict:_verdict", "BEFORE", JUDGED
    ),
    Mutant(
        "a fault on a dependency that no probe uses cannot pass",
        "experiments.evaluation.verdict:_pass_if_reached",
        "RequestsNotReached",
        "verdicts",
    ),
    Mutant(
        "a service that does not recover fails", "experiments.evaluation.verdict:_verdict", "recovery_failure", JUDGED
    ),
    Mutant(
        "one slow response is not a breach",
        "experiments.evaluation.slo:Objective._is_outage_significant",
        "",
        JUDGED,
        "return outage.measurements > 0",
    ),
    Mutant(
        "an experiment with too little coverage cannot pass",
        "experiments.evaluation.slo:Objective.inconclusive_reason",
        "required_coverage",
        f"{JUDGED} verdicts",
    ),
    Mutant(
        "a service with frequent errors cannot pass",
        "experiments.evaluation.slo:Objective._is_significant_share",
        "_BASELINE_P_VALUE",
        JUDGED,
        "return False",
    ),
    Mutant(
        "a service is watched for a while after its faults",
        "experiments.evaluation.recovery:evaluate_recovery",
        "time_to_recovery_ms",
        JUDGED,
    ),
    Mutant(
        "a new leader receives all samples again",
        "peer.agent.sample_reporter:SampleReporter._send",
        "_acked_number",
        "unit/peer/agent/test_sample_reporter.py",
        "pass",
    ),
    Mutant(
        "no fault is injected into an unhealthy service",
        "cluster.planning.modes:_plan_attempts",
        "_waits_for_health",
        JUDGED,
    ),
    # ---- preconditions
    Mutant(
        "nobody can approve their own experiment",
        "cluster.state_machine.apply.tasks:approve_task",
        "submitted_by",
        "unit/cluster/state_machine/test_ends.py",
    ),
    Mutant(
        "no fault begins before the start hooks succeed",
        "cluster.planning.hooks:gate_on_start_hooks",
        "_all_hooks_called",
        "unit/cluster/planning/test_hooks.py",
        "True",
    ),
    Mutant(
        "a revert in Kubernetes is done only when the resource no longer has the fault's values",
        "faults.kubernetes.remote_journal:read_remaining_patch",
        "changes",
        "unit/faults/test_kubernetes_faults.py",
        "True",
    ),
    Mutant(
        "an undo record in Kubernetes can only revert a fault",
        "faults.kubernetes.remote_journal:parse_undo_step",
        "changed_pointers",
        "unit/faults/test_remote_journal.py",
        "True",
    ),
    Mutant(
        "a destructive fault gets no default pods",
        "experiments.validation.default_pods:_required_target",
        "allows_default_pods",
        "unit/operator/test_default_pods.py",
        "True",
    ),
    Mutant(
        "the default pods exclude those of raftchaos",
        "peer.kubernetes.pod_lookup:choose_default_pods",
        "_OWN_POD_NAMES",
        "unit/peer/test_default_pod_lookup.py",
        "True",
    ),
    Mutant(
        "a step waits for its replaced pods",
        "cluster.planning.modes:_plan_attempts",
        "needs_pod_lookup",
        "unit/cluster/planning/test_retargeting.py",
    ),
    Mutant(
        "a step is not repeated because its pods were replaced",
        "experiments.state.progress:Progress.pods_after_replacement",
        "RETRY_PENDING",
        "unit/cluster/planning/test_retargeting.py",
        "self.state(step, pod.node) is SlotState.OPEN",
    ),
    Mutant(
        "a replaced target runs for the remaining time",
        "experiments.state.run_reasons",
        "RESUMABLE",
        "unit/cluster/planning/test_retargeting.py",
        "RESUMABLE: Final = frozenset({PAUSED})",
    ),
    Mutant(
        "a late fault is not repeated if the service has suffered",
        "experiments.evaluation.late_attempts:_unusual_errors",
        "errors usual_share",
        "unit/cluster/planning/test_late_attempts.py",
        "True",
    ),
    # ---- secrets
    Mutant(
        "plain HTTP carries secrets only to this machine",
        "probes.catalog.base:validate_secret_transport",
        "is_loopback_host",
        REQUEST_PLANS,
        "True",
    ),
    Mutant(
        "a secret needs a verified certificate",
        "probes.catalog.base:validate_secret_transport",
        "scheme verify",
        REQUEST_PLANS,
        "if parts.scheme != 'https': return FieldConflict('https')",
    ),
    Mutant(
        "a Host header cannot redirect a secret",
        "probes.catalog.base:validate_secret_transport",
        "header_names lower",
        REQUEST_PLANS,
    ),
    Mutant(
        "a ledger does not take its login to another origin",
        "probes.spec.load_parameters:LoadParameters._validate_audit",
        "read_origin origin",
        REQUEST_PLANS,
    ),
    Mutant(
        "plain HTTP gets only the secrets of its own port",
        "probes.runtime.secret_files:secret_folder_name",
        "scheme",
        SESSIONS,
        "True",
    ),
    Mutant(
        "a failure quotes no cookie or captured value",
        "probes.http.sequence:SequenceRun.confidential_values",
        "",
        SESSIONS,
        "return []",
    ),
    Mutant(
        "the baseline stores no captured value of a redirect",
        "probes.http.redaction:redact_location",
        "",
        "unit/probes/test_request_rendering.py",
        "return response",
    ),
    Mutant(
        "a known secret is masked even if it is escaped",
        "scan.secrets.escapes:find_all",
        "layers strings",
        "unit/scan/secrets/test_secrets.py",
        "True",
    ),
    Mutant(
        "a scan's weakness that does not recur is cleared only by evidence",
        "scan.workloads.judging:shows_delay",
        "",
        "unit/scan/engine/test_engine_verdicts.py::test_a_weakness_that_does_not_recur_is_flaky",
        "return True",
    ),
    Mutant(
        "only the JVM's user can supply its stacks",
        "scan.source_lines.jvm_stacks:_check_listener",
        "",
        "unit/scan/source_lines/test_jvm_stacks.py",
        "return",
    ),
    Mutant(
        "a volume that the user has created is never removed",
        "capture.compose.volumes:_is_reported",
        "",
        "unit/capture/compose/test_volumes.py",
        "return True",
    ),
    Mutant(
        "init writes no password into a document",
        "cli.onboarding.credentials:Secrets.protect_data",
        "_EMBEDDED_PASSWORD",
        "unit/cli/onboarding/test_credentials.py",
    ),
    # ---- response baselines
    Mutant(
        "no fault begins before the baseline is stored",
        "cluster.planning.planner:_gate_on_baselines",
        "",
        BASELINES,
        "return commands",
    ),
    Mutant(
        "a stored baseline never changes",
        "cluster.state_machine.apply.tasks:record_baselines",
        "collects_baselines",
        BASELINES,
    ),
    Mutant(
        "no fault begins before a load has good responses",
        "experiments.evaluation.baseline.responses:_load_status",
        "",
        BASELINES,
        "return None",
    ),
    Mutant(
        "responses are compared with the baseline",
        "probes.http.response_checks:_compare_with_baseline",
        "",
        SHAPES,
        "return None",
    ),
    Mutant(
        "a wildcard in the baseline matches no login page",
        "probes.http.response_shape:is_usual_target",
        "_LOGIN_PATH",
        SHAPES,
    ),
    Mutant(
        "a shape holds no identifiers",
        "probes.http.response_shape:redirect_target",
        "_WORD_SEGMENT",
        SHAPES,
        "True",
    ),
)
