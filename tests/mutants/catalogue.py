"""The mechanisms that protect the guarantees, each with what switches it off and the tests that notice."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Mutant:
    """A mechanism is found by its names, so its lines may change.

    `part` is the smallest condition in the function that mentions all these words, the first if there are several. If
    `becomes` is a statement, it is the smallest statement. Without words it is all that the function does.
    """

    name: str
    function: str
    """As MODULE:CLASS.METHOD, in `raftchaos`; without a function it is the whole module."""
    part: str
    tests: str
    """In `tests`, with spaces between them; at least one fails without the mechanism."""
    becomes: str = "False"
    """What stands in the place of the part."""

    @property
    def file(self) -> str:
        """Of the module, in the checkout."""
        return f"raftchaos/{self.function.partition(':')[0].replace('.', '/')}.py"


CORE = " ".join(f"unit/core/test_core_{part}.py" for part in ("nodes", "submit", "runs", "ends", "random"))
LEASES = "unit/core/test_leases_node.py unit/core/test_leases_leader.py"
SCHEDULES = f"{LEASES} unit/core/test_leases_random.py"
PEERS = "unit/agent"
FAULTS = "unit/faults/test_executor.py"
BOUNDS = "unit/faults/test_own_groups.py"
CORRECTIONS = "unit/consensus/test_corrections.py"
ELECTIONS = "unit/consensus/test_elections.py"
FLOW_CONTROL = "unit/consensus/test_flow_control.py"
STORAGE = "unit/consensus/test_wal.py"
RECOVERY = "unit/consensus/test_data_loss_recovery.py"
TRANSCRIPT = "simulation/test_transcripts.py::test_it_comes_out_as_written"
JUDGED = "unit/core/test_steady_state.py unit/core/test_traffic_verdicts.py"
OBSERVERS = f"{TRANSCRIPT}[observers_follow_the_next_leader]"
REPLACED = f"{TRANSCRIPT}[a_removed_node_comes_back_as_a_new_member]"


def correction(name: str, function: str, body: str) -> Mutant:
    """Return the mutant that replaces the whole body of one correction of PySyncObj."""
    return Mutant(name, f"consensus.raft.corrections:{function}", "", CORRECTIONS, body)


MUTANTS = (
    # ---- a lease, exactly
    Mutant(
        "rule 1: a round counts own-term answers",
        "consensus.raft.node:RaftNode._on_message_with_term",
        "is_from_earlier_term",
        CORRECTIONS,
    ),
    Mutant("rule 1: acts after its own entry", "agent.leader:Leader._may_act", "announced", PEERS, "return True"),
    Mutant(
        "rule 1: pings of this incarnation", "core.leases.leader_leases:LeaderLeases.on_ping", "incarnation", SCHEDULES
    ),
    Mutant(
        "rule 2: a pong waits for its index",
        "core.leases.node_lease:NodeLease._take_effect",
        "commit_index",
        SCHEDULES,
        "True",
    ),
    Mutant("rule 3: an ended lease is over", "core.leases.node_lease:NodeLease.check", "_end", SCHEDULES),
    Mutant(
        "rule 4: the epoch of the reaper", "faults.runtime.executor:FaultExecutor._check_may_inject", "epoch", FAULTS
    ),
    Mutant("rule 4: register when clean", "agent.registration:Registration.run", "_clean", PEERS),
    Mutant(
        "rule 5: the fence",
        "core.leases.leader_leases:LeaderLeases._may_answer",
        "stalled",
        SCHEDULES,
        "return same_incarnation",
    ),
    Mutant(
        "rule 5: the fencing delay",
        "limits",
        "FAILURE_AFTER",
        SCHEDULES,
        "FAILURE_AFTER: Final = LEASE * FAILURE_MARGIN",
    ),
    Mutant("rule 6: commands of an earlier term", "core.apply.dispatch:apply", "LeaderCommand", CORE),
    Mutant(
        "a drained node may be away",
        "core.planning.modes:skip_reason",
        "drained",
        "unit/core/test_core_modes.py",
        "node.drained and node.status is not NodeStatus.FAILED",
    ),
    # ---- wrong clocks
    Mutant(
        "the time in the log takes no steps during a task",
        "core.fsm.log_clock:LogClock.wall",
        "STEP",
        "unit/core/test_log_clock.py",
    ),
    Mutant(
        "the time in the log does not go back during a task",
        "core.fsm.machine:ReplicatedState.apply",
        "wall_ms",
        CORE,
        "pass",
    ),
    Mutant(
        "peers ignore the dates of certificates",
        "identity.tls:_ignore_dates",
        "verify_flags",
        "unit/identity/test_certificates.py",
        "pass",
    ),
    Mutant(
        "ended tokens are kept while there is room",
        "core.apply.access:_evict_expired_tokens",
        "max_valid",
        "unit/core/test_core_access.py",
        "len(tokens) >= 1",
    ),
    Mutant(
        "a peer stays revoked",
        "core.apply.access:revoke_node",
        "revoked",
        "unit/core/test_core_access.py",
        "revoked: dict[str, int] = {}",
    ),
    # ---- the decisions
    Mutant("deduplication", "core.fsm.machine:ReplicatedState.apply", "request_id", "unit/core/test_core_machine.py"),
    Mutant("halt check in apply", "core.apply.runs:_check_start_request", "halts", CORE),
    Mutant("limit of nodes in apply", "core.planning.blast_radius:BlastRadius.wait_reason", "limiting_task", CORE),
    Mutant(
        "overlapping targets in apply", "core.planning.blast_radius:BlastRadius.wait_reason", "shared_targets", CORE
    ),
    Mutant(
        "a one-shot fault may be attempted again",
        "core.fsm.progress:_ordinary_slot_state",
        "may_have_happened",
        "unit/core/test_core_parts.py",
    ),
    Mutant("sequential in apply", "core.planning.blast_radius:BlastRadius.wait_reason", "SEQUENTIAL", CORE),
    Mutant(
        "unreverted runs count",
        "core.planning.blast_radius:runs_in_blast_radius",
        "unreverted",
        CORE,
        "return [run for run in state.runs.values() if run.live]",
    ),
    Mutant("grant per incarnation", "core.apply.runs:_check_start_request", "incarnation", CORE),
    Mutant("granted once", "core.apply.runs:_check_start_request", "PLANNED", CORE, "run.ended"),
    Mutant(
        "rules that are gone hold up no others",
        "faults.network.nftables:renew",
        "items",
        "system/faults/network/test_many.py",
        "break",
    ),
    Mutant(
        "no table goes with new rules in it",
        "faults.network.nftables:delete",
        "transact",
        "system/faults/network/test_many.py",
        "errors = netlink.transact(groups) if groups else {}",
    ),
    Mutant(
        "a renewal waits for nobody",
        "faults.runtime.executor:FaultExecutor._renew",
        "renew",
        "unit/faults/test_rhythm.py",
        "async with self._journal.locked(): await fault.renew(end)",
    ),
    Mutant(
        "busy is not dead",
        "proxy.control.supervisor:ProxySupervisor._wait_for_failure",
        "hangs",
        "unit/proxy/test_process.py",
        "True",
    ),
    Mutant("effect in the verdict", "core.evaluation.verdict:missing_evidence", "touched", "unit/core"),
    # ---- faults
    Mutant("undo record before inject", "faults.runtime.executor:FaultExecutor.start", "record_open", FAULTS, "pass"),
    Mutant("a start reverts first of all", "peer.start:run_peer", "start_reaper", "unit/peer/test_start.py", "pass"),
    Mutant(
        "the reaper does not wait for the disk",
        "faults.reaper.main:ReaperJournal.open_records",
        "PATIENCE",
        "unit/faults/test_reaper_journal.py",
        "self._known = self._reading.result()",
    ),
    Mutant(
        "what is reverted is marked before the next record",
        "faults.journal.async_store:AsyncUndoJournal.record_open.write",
        "mark_all_done",
        "unit/faults/test_main_journal.py",
        "pass",
    ),
    Mutant(
        "nobody reverts a record that is done",
        "faults.journal.store:UndoJournal.open_records",
        "unfinished",
        "unit/faults",
        "return list(self.records().values())",
    ),
    Mutant(
        "a limit above the peer's own group binds",
        "faults.stress.cgroups:_ancestry_in_mount",
        "parents",
        BOUNDS,
        "return (folder,)",
    ),
    Mutant("the peer's own disk is not filled", "faults.stress.disk_fill:DiskFill._check_target", "SELF_HARM", BOUNDS),
    Mutant(
        "a load leaves processes to the peer",
        "faults.stress.headroom:check_process_headroom",
        "FAULT_PROCESSES_LEFT",
        BOUNDS,
        "workers > headroom",
    ),
    Mutant(
        "an ignored signal has touched nothing",
        "faults.process.signals:send_and_confirm",
        "ignored",
        "system/faults/processes/test_signals_ignored.py",
    ),
    # ---- the log
    Mutant("snapshot checksum", "records.checksummed:unseal", "checksum", STORAGE),
    Mutant(
        "a vote is on disk before it is used",
        "consensus.storage.wal:DurableJournal.setCurrentTerm",
        "_hard_state",
        STORAGE,
        "pass",
    ),
    Mutant("the log is synced", "consensus.storage.wal:DurableJournal._write", "fdatasync", STORAGE, "pass"),
    # ---- the corrections of PySyncObj
    correction("earlier terms are rejected", "is_from_earlier_term", "return False"),
    correction("later terms are adopted", "adopt_later_term", "pass"),
    correction("votes count once", "VoteTally.is_new_vote", "return True"),
    correction("truncation at the first conflict only", "keep_matching_entries", "pass"),
    correction("commit only what is verified", "limit_commit_index", "pass"),
    correction("acknowledge only what is synced", "acknowledgeable_index", "return verified_index"),
    correction("one round trip after a rejection", "index_after_rejection", "return state.journal.last_index"),
    correction("committed entries stay", "protect_committed_entry", "pass"),
    correction("a late snapshot keeps the log", "needs_snapshot", "return True"),
    correction("chunks arrive in order", "ChunkSequence.is_next", "return True"),
    correction("a leader counts its own sync", "countable_index", "return acknowledged_index"),
    correction("the only voter waits for its sync", "leader_may_tick", "return True"),
    correction("the only voter syncs its no-op", "sync_before_committing_alone", "pass"),
    correction("one membership change at a time", "previous_change_is_committed", "return True"),
    correction("a change is synced before it is sent", "may_send_entries", "return True"),
    correction("voters follow from the log", "take_voters_from_log", "pass"),
    Mutant(
        "a deposed leader forwards no decisions",
        "consensus.raft.node:RaftNode._forwarding_attempt",
        "pop",
        CORRECTIONS,
        "return 0",
    ),
    Mutant(
        "a snapshot lists committed members",
        "consensus.raft.snapshots:Snapshots.write",
        "configuration_at",
        CORRECTIONS,
        "configuration = state.configuration",
    ),
    Mutant(
        "entries in flight are not sent again",
        "consensus.raft.flow_control:FlowControl._count",
        "sent_index",
        FLOW_CONTROL,
    ),
    Mutant(
        "old rejections are ignored",
        "consensus.raft.flow_control:FlowControl.on_reply",
        "attempt",
        FLOW_CONTROL,
        "True",
    ),
    Mutant(
        "a follower acknowledges anew", "consensus.raft.flow_control:FlowControl.on_connected", "progress", FLOW_CONTROL
    ),
    # ---- elections and members
    Mutant(
        "pre-vote",
        "consensus.raft.election_timer:ElectionTimer.on_pre_vote",
        "leader_is_alive",
        ELECTIONS,
        "leader_is_alive = False",
    ),
    Mutant(
        "an observer does not campaign",
        "consensus.raft.election_timer:ElectionTimer._may_campaign",
        "is_voter",
        ELECTIONS,
    ),
    Mutant(
        "a read is confirmed by a majority",
        "consensus.raft.read_index:ReadIndex._is_confirmed",
        "",
        ELECTIONS,
        "return True",
    ),
    Mutant(
        "an observer has no vote",
        "consensus.entries:Configuration.after",
        "members VOTER_CHANGE",
        FLOW_CONTROL,
        "members = voters",
    ),
    Mutant("a removed peer learns of it", "consensus.raft.membership:Membership.follow_log", "is_leader", FLOW_CONTROL),
    # ---- restored backups
    Mutant(
        "a copy of a data directory is noticed",
        "consensus.storage.hard_state:HardStateFile.detect_restore",
        "is_copy",
        STORAGE,
    ),
    Mutant(
        "an older log is noticed", "consensus.storage.hard_state:HardStateFile.detect_restore", "log_is_older", STORAGE
    ),
    Mutant("every sync leaves evidence", "consensus.storage.wal:DurableJournal._write", "move_to", STORAGE, "pass"),
    Mutant(
        "starts from copies of a directory differ",
        "agent.data_directory:DataDirectory.begin_incarnation",
        "randbelow",
        "unit/peer/test_ending.py",
        "later = previous.incarnation + 1",
    ),
    Mutant(
        "others know the last start",
        "peer.membership:PeerReplica.on_peer_message",
        "previous_incarnation",
        "unit/peer/test_peer_membership.py",
        "is_forgotten = False",
    ),
    Mutant(
        "a leader reports what was acknowledged",
        "consensus.raft.data_loss_recovery:DataLossRecovery.on_connected",
        "acknowledged_index",
        RECOVERY,
    ),
    Mutant("a recovering peer does not vote", "consensus.raft.node:RaftNode._on_request_vote", "recovering", RECOVERY),
    Mutant(
        "a recovering peer confirms no read",
        "consensus.raft.read_index:ReadIndex.on_ping",
        "recovering",
        RECOVERY,
        "True",
    ),
    Mutant(
        "a recovering peer does not count",
        "consensus.raft.flow_control:FlowControl._on_acknowledgment",
        "recovering",
        RECOVERY,
    ),
    Mutant(
        "a recovery ends with a new entry",
        "consensus.raft.data_loss_recovery:DataLossRecovery.advance",
        "_confirmed_index",
        RECOVERY,
        "state.leader is not None",
    ),
    Mutant(
        "no forgotten term is used again",
        "consensus.raft.data_loss_recovery:DataLossRecovery._continue_without_leader",
        "adopt_term",
        RECOVERY,
        "pass",
    ),
    Mutant(
        "a restored founder follows later members",
        "consensus.raft.state:RaftState.has_outdated_configuration",
        "",
        RECOVERY,
        "return False",
    ),
    # ---- joining
    Mutant(
        "a newcomer is not its name's past",
        "peer.membership:is_admitted",
        "voted",
        "simulation/test_newcomer.py",
        "True",
    ),
    Mutant(
        "only a member ends as removed",
        "peer.shutdown:ShutdownMonitor.removed",
        "voted",
        REPLACED,
        "return self._replica.removed",
    ),
    Mutant(
        "who is declined looks whether to end",
        "consensus.transport.tcp:TcpNetwork._on_refusal",
        "on_status_change",
        "unit/consensus/test_members.py::test_a_peer_that_had_its_removal_but_not_its_commit_learns_it",
        "pass",
    ),
    Mutant(
        "a promotion is answered when it is done",
        "agent.membership:MembershipManager._promote",
        "add_voter",
        OBSERVERS,
        "pass",
    ),
    # ---- what a peer runs
    Mutant(
        "no code from the current folder",
        "subprocesses.spawn:python_command",
        "executable",
        "unit/subprocesses/test_starting.py",
        "return [sys.executable, *isolation_flags, *arguments]",
    ),
    Mutant(
        "no program that others can change",
        "subprocesses.spawn:is_replaceable_by_others",
        "trusted_uids is_shared",
        "unit/subprocesses/test_starting.py",
        "link_count > _LINKS",
    ),
    Mutant(
        "a fault's marks are of one peer",
        "faults.stress.process_tree:make_token",
        "owner",
        "unit/faults/test_limits_of_loads.py",
        'return hashlib.sha256(f"{key}@{target}".encode()).hexdigest()[:24]',
    ),
    # ---- whom a command reaches
    Mutant(
        "the local user's socket is of a namespace",
        "identity.unix_socket:_socket_file_name",
        "_NAMESPACE",
        "unit/identity/test_local.py",
        'namespace = Path("/").stat()',
    ),
    Mutant(
        "a living peer keeps its socket",
        "identity.unix_socket:publish_socket",
        "listens",
        "unit/identity/test_local.py",
    ),
    Mutant(
        "a login says which cluster is meant",
        "cli.contexts:credentials_for",
        "candidate",
        "unit/cli/test_contexts.py",
        "login = None",
    ),
    # ---- upgrades
    Mutant(
        "nothing is proposed that a member does not know",
        "core.fsm.version_gate:check",
        "version",
        "unit/core/test_releases.py simulation/test_releases_side_by_side.py",
    ),
    Mutant(
        "whoever proposes looks at the releases",
        "peer.membership:PeerReplica.propose",
        "releases",
        "simulation/test_releases_side_by_side.py",
        "pass",
    ),
    Mutant(
        "the leader looks at the releases",
        "peer.membership:PeerReplica.propose_as_leader",
        "releases",
        "simulation/test_releases_side_by_side.py",
        "pass",
    ),
    # ---- strangers
    Mutant(
        "strangers make room for callers",
        "http_server.server:HttpServer.mark_authenticated",
        "caller",
        "unit/http_server/test_port.py",
        "pass",
    ),
    Mutant(
        "a newcomer is spared when callers hold all places",
        "http_server.server:HttpServer._evict_connections",
        "leaving",
        "unit/http_server/test_port.py",
        "order = [*anonymous, *leaving(self._callers)]",
    ),
    Mutant(
        "a port leaves file descriptors for the peer",
        "http_server.server:_max_connections",
        "getrlimit",
        "unit/http_server/test_port.py",
        "return limits.HTTP_CONNECTIONS",
    ),
    Mutant(
        "a voter's disk is synced before it matters",
        "peer.readiness:DiskHealth._test_write",
        "fdatasync",
        "unit/peer/test_disk_health.py",
        "pass",
    ),
    Mutant(
        "strangers make room when file descriptors run out",
        "identity.tls_listener:TlsListener._accept",
        "_make_room",
        "unit/http_server/test_port.py",
        "pass",
    ),
    Mutant(
        "of too many handshakes the oldest is given up",
        "identity.tls_listener:TlsListener._accept",
        "_most",
        "unit/identity/test_tls_listener.py",
    ),
    Mutant(
        "a defect costs one connection, not the port",
        "identity.tls_listener:guard_protocol_factory.protocol",
        "",
        "unit/proxy/test_acceptor.py",
        "return factory()",
    ),
    Mutant("a page of another site is refused", "api.auth:check_same_origin", "_place_of", "unit/api/test_console.py"),
    Mutant(
        "no site frames the console",
        "api.console",
        "_POLICY",
        "unit/api/test_console.py",
        "_POLICY: Final = \"default-src 'none'\"",
    ),
    Mutant(
        "the operator reads only what the API server sends",
        "operator.server:serve_https.review",
        "knows",
        "unit/http_server/test_doors.py",
    ),
    Mutant(
        "errors show no value of the environment", "model.loader:load_files", "masked", "unit/model/test_variables.py"
    ),
    Mutant(
        "a link opens one browser",
        "console.sessions:Sessions.redeem_link",
        "_links",
        "unit/console/test_console_server.py",
        "self._links[code] < self._now()",
    ),
    # ---- a search harms nobody without a ticket
    Mutant(
        "a member from outside is removed",
        "proxy.explore.ingress:SearchEntry.admit",
        "removed",
        "unit/proxy/test_explore_entry.py",
        "head = request.head",
    ),
    Mutant(
        "tickets expire",
        "proxy.explore.ingress:SearchEntry.admit",
        "_until",
        "unit/proxy/test_explore_entry.py",
        "True",
    ),
    Mutant(
        "a turn expires",
        "proxy.faults.explore:Explore.active_parts",
        "_until",
        "unit/proxy/test_explore_faults.py",
        "True",
    ),
    # ---- the proxy is invisible
    Mutant(
        "a silent address does not hide the next",
        "proxy.runtime.upstream:connect",
        "PROXY_NEXT_ADDRESS",
        "unit/proxy/test_upstream.py",
        "sock = await start_connection(addresses)",
    ),
    Mutant(
        "what two readers take differently is not followed",
        "proxy.protocols.http1.parser:_parse_framing",
        "_FRAMING",
        "unit/proxy/test_transparency.py",
    ),
    Mutant(
        "a request behind odd lines waits for their answer",
        "proxy.protocols.http1.framing:RequestReader._read_head",
        "plain",
        "unit/proxy/test_transparency.py",
    ),
    Mutant(
        "what has passed is told before a fault begins",
        "proxy.runtime.fast_path:ExchangeBatch.flush",
        "rests",
        "unit/proxy/test_passing.py",
        "True",
    ),
    Mutant(
        "what waits beside the engine is told before a fault ends",
        "proxy.runtime.fast_path:FastPath.catch_up",
        "shaping",
        "unit/proxy/test_passing.py",
    ),
    # ---- asking
    Mutant(
        "a request is sent once",
        "http_client:http_session",
        "_once",
        "unit/client/test_http_client.py",
        "return aiohttp.ClientSession(base_url, **options)",
    ),
    # ---- what is told outside
    Mutant(
        "a notice is told as delivered once it is",
        "notifiers.dispatcher:NoticeDispatcher._deliver",
        "_tried",
        "unit/notifiers/test_courier.py",
        "self._tried = notice.place; self._delivered[notice.id] = None",
    ),
    Mutant(
        "a notice goes only for who has it",
        "core.apply.outbox:notices_delivered",
        "_keep",
        "unit/core/test_outbox.py",
        "return _keep(transaction, notice, ())",
    ),
    Mutant(
        "the audit trail has the commands of callers only",
        "core.fsm.machine:ReplicatedState._execute",
        "caller",
        "unit/core/test_audit.py",
        "True",
    ),
    Mutant("a steady load does not fill the log", "logs:TaskLogRateLimiter.allow", "_left", "unit/cli/test_logs.py"),
    Mutant(
        "no plan of others is carried out",
        "faults.journal.store:UndoJournal.__init__",
        "check_writers",
        "unit/peer/test_start.py",
        "pass",
    ),
    Mutant(
        "nobody else writes in the data directory",
        "agent.data_directory:DataDirectory.__init__",
        "check_writers",
        "system/security/test_modes.py::test_a_data_directory_in_which_others_may_write_is_refused",
        "pass",
    ),
    Mutant(
        "a data directory of another version is left untouched",
        "agent.data_directory:DataDirectory.__init__",
        "check_format_versions",
        "unit/test_stored_formats.py",
        "pass",
    ),
    Mutant(
        "a service that hangs is seen though its clients only leave",
        "proxy.protocols.http1.tracker:Http1Tracker.poll",
        "_stood",
        "unit/proxy/test_unanswered.py",
    ),
    Mutant(
        "what was before an outage does not hide it",
        "core.stats.health:HealthTracker.score",
        "asked",
        "unit/core/test_health_spans.py",
    ),
    Mutant(
        "the analyst answers also on a busy machine",
        "analytics.analyst.supervisor:AnalystProcess._update_priority",
        "give_way",
        "unit/analytics/test_analyst.py",
        "pass",
    ),
    Mutant(
        "a gap in the audit trail is told",
        "telemetry.audit_file:AuditFile._append",
        "previous_index",
        "unit/telemetry/test_audit_file.py",
    ),
    Mutant(
        "probes do not reach the metadata of a cloud",
        "probes.unprivileged_ops:start_connect",
        "is_link_local",
        "unit/probes/test_opening.py",
    ),
    Mutant(
        "an alert that does not exist does not count as silent",
        "probes.prometheus:find_firing_alert",
        "missing_names",
        "unit/probes/test_answers.py",
    ),
    # ---- a verdict that can be trusted
    Mutant("without a hypothesis nothing passes", "core.evaluation.verdict:_verdict", "BEFORE", JUDGED),
    Mutant("a service that is not well again has failed", "core.evaluation.verdict:_verdict", "broken", JUDGED),
    Mutant(
        "one late answer is no breach",
        "core.evaluation.slo:Objective._is_outage_significant",
        "",
        JUDGED,
        "return outage.answers > 0",
    ),
    Mutant(
        "what nobody saw of the faults is no pass",
        "core.evaluation.slo:Objective.inconclusive_reason",
        "required_coverage",
        f"{JUDGED} verdicts",
    ),
    Mutant(
        "a service that often fails does not pass",
        "core.evaluation.slo:Objective._are_errors_significant",
        "_ALIKE",
        JUDGED,
        "return False",
    ),
    Mutant(
        "a service is watched for a while after its faults",
        "core.evaluation.recovery:evaluate_recovery",
        "recovered_ms",
        JUDGED,
    ),
    Mutant(
        "a new leader hears all readings again",
        "agent.sample_reporter:SampleReporter._send",
        "_heard",
        "unit/agent/test_observer.py",
        "pass",
    ),
    Mutant(
        "nothing is broken in a service that is not well",
        "core.planning.modes:_plan_attempts",
        "_waits_for_health",
        JUDGED,
    ),
    Mutant(
        "a search passes only with an answer for everything",
        "core.explore.verdict:_verdict_without_weak_spots",
        "gaps",
        "unit/core/test_searching.py",
    ),
    # ---- what must come first
    Mutant(
        "nobody approves an experiment of their own",
        "core.apply.tasks:approve_task",
        "submitted_by",
        "unit/core/test_core_ends.py",
    ),
    Mutant(
        "no fault begins before the hooks of the start have worked",
        "core.planning.hooks:gate_on_hooks",
        "called",
        "unit/core/test_hooks.py",
        "True",
    ),
    Mutant(
        "a note in Kubernetes gets no peer to do more than revert a fault",
        "faults.kubernetes.remote_journal:parse_undo_step",
        "changed",
        "unit/faults/test_notes_of_undo.py",
        "True",
    ),
    Mutant(
        "a step waits for its replaced pods",
        "core.planning.modes:_plan_attempts",
        "seeks_pods",
        "unit/core/test_replaced.py",
    ),
    Mutant(
        "a step is not repeated because its pods were replaced",
        "core.fsm.progress:Progress.pods_after_replacement",
        "AGAIN",
        "unit/core/test_replaced.py",
        "self.state(step, pod.node) is SlotState.OPEN",
    ),
    Mutant(
        "a replaced target has the time left",
        "core.reasons",
        "CUT_SHORT",
        "unit/core/test_replaced.py",
        "CUT_SHORT: Final = frozenset({PAUSED})",
    ),
)
