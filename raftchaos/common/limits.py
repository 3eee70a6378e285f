"""Limits, timeouts and intervals that several modules share.

A constant that only one module needs is defined in that module. Times are in seconds unless the name gives another
unit. Names that end in `_BYTES` are sizes, and names that end in `_LENGTH` are string lengths.
"""

from typing import Final

# ---- leases and node health (see raftchaos.cluster.leases)

PING_INTERVAL: Final = 0.5
"""The time between two pings with which a node renews its lease."""
RESTING_PING_INTERVAL: Final = 5.0
"""The time between two pings of a node that no task needs. These pings only show that the node is alive."""
RESTING_FAILURE_TIMEOUT: Final = 20.0
"""A silent observer without a task is declared failed after this time."""
LEASE_SECONDS: Final = 3.0
"""The length of a lease. It exceeds the longest period without a leader plus two ping intervals."""
REVERT_BUDGET: Final = 2.0
"""The time allowed for reverting faults. Each fault's declared revert time must fit, even if it starts late."""
CLOCK_DRIFT_FACTOR: Final = 1.03
"""The allowance for two clocks that each drift by 1%, with a small margin."""
NODE_FAILURE_TIMEOUT: Final = (LEASE_SECONDS + REVERT_BUDGET) * CLOCK_DRIFT_FACTOR
"""A silent node is declared failed after this time. By then, its lease has expired and its faults are reverted."""
REDIRECT_DRAIN_SECONDS: Final = 3.0
"""How long the connections of a task's redirect get to become idle at its regular end, before the rest is closed."""
MAX_DRAIN_SECONDS: Final = 130.0
"""The longest time that a fault may give its clients to prepare for its revert. They get as long to notice a move."""
REVERT_CONFIRMATION_TIMEOUT: Final = 5
"""The time for all nodes to confirm their reverts. A halt has taken effect everywhere by then (guarantee G6)."""
REVERT_FAILURE_TIMEOUT: Final = 60.0
"""A run becomes `revertFailed` if its revert keeps failing for this long."""
PROPOSAL_RETRY_DELAY: Final = 1.0
"""The leader proposes a command again if the first proposal has had no effect after this time."""
HEALTH_SAMPLE_SECONDS: Final = 5.0
"""The period that one health sample of a node covers. A few requests per second are enough for a useful sample."""
LATE_REQUEST_SECONDS: Final = 5.0
"""An open request counts as late after this time without any response."""
MAX_DEGRADED_REASONS: Final = 8
"""The number of reasons that one node can give for being degraded."""
MAX_DEGRADED_REASONS_BYTES: Final = 960
"""The size of those reasons together."""
MAX_INCIDENT_REASON_BYTES: Final = 120
"""The size of the reason that is remembered for a past problem of a node."""
MAX_NODE_PROBLEMS: Final = 3
"""The maximum number of recent problems that are remembered per node.

A few are enough, because a task's verdict depends only on the problems of the last minute or two.
"""
OLD_REAPER_POLL_INTERVAL: Final = 0.1
"""A starting peer checks this often whether the reaper from its previous start has exited."""

# ---- the replicated state

MAX_UNFINISHED_TASKS: Final = 1_000
MAX_FINISHED_TASKS: Final = 1_000
MAX_FINISHED_TASK_BYTES: Final = 4 * 1024
"""The maximum encoded size of one finished task."""
MAX_TASK_SERVICES: Final = 16
"""The maximum number of services that a finished task lists."""
MAX_RETIRED_TASK_IDS: Final = 50_000
"""The maximum number of ids of tasks that have been evicted from the history. The ids are stored as hashes."""
MAX_DEDUP_REQUESTS: Final = 10_000
"""The maximum number of request ids whose results are kept, so that a retry gets the same result."""
MAX_NODES: Final = 500
MAX_CLUSTER_OBJECTIVES: Final = 200
"""The maximum number of objectives in PromQL. Each may have many series."""
MAX_OBJECTIVE_SERIES: Final = 500
"""The maximum number of series that one objective's query may return. A single node analyzes all of them."""
MAX_DISCOVERED_SERIES: Final = 10_000
"""The maximum number of series that a discovery reads for one kind of resource."""
MAX_READING_MAGNITUDE: Final = 1e100
"""A reading whose absolute value reaches this counts as infinite."""
MAX_PEER_SERIES: Final = 2_000
"""The maximum number of series in all objectives of one node."""
QUERY_CHECK_TIMEOUT: Final = 20.0
"""The time for trying the query of a new objective, including the start of the query process on a busy host."""
MAX_STEP_SERVICES: Final = 16
MAX_STEP_PODS: Final = 100
"""The maximum number of pods of one step. Each takes about 150 bytes of the state."""
MAX_ACTIVE_STATE_BYTES: Final = 4 * 1024 * 1024
"""The maximum encoded size of the nodes, unfinished tasks and runs.

It allows ten steps of two faults each on 200 nodes. Finished tasks take most of the rest of a snapshot.
"""
MAX_ACTIVE_HALTS: Final = 256
MAX_SCHEDULE_FIRINGS: Final = 50
"""The maximum number of past firings that a schedule remembers."""
STARTING_DEADLINE: Final = 300.0
"""A scheduled experiment may start this much later than its scheduled time."""
MAX_LIFTED_HALTS: Final = 1_000
"""The maximum number of ids of lifted halts that are remembered."""
MAX_RUN_TARGETS: Final = 200
"""The maximum number of targets of one run. This equals MAX_PROXIES, so a run can target all proxies of a node."""
MAX_TASK_REASONS_BYTES: Final = 768
"""The maximum encoded size of a task's reasons. It leaves space for a caller's message of MAX_REASON_LENGTH."""
MAX_SERVICE_REASON_BYTES: Final = 400
"""The maximum encoded size of each reason that a task records when it evaluates the service under test."""
RESERVED_RUN_REASON_BYTES: Final = 96
"""The space that each run has for its reason. A longer one, up to MAX_REASON_LENGTH, takes free space of the state."""
MAX_EFFECT_COUNTERS: Final = 12
"""The maximum number of counters that one fault reports."""
MAX_EFFECT_NAME_LENGTH: Final = 24
MAX_RETARGETS: Final = 5
"""The maximum number of times that a run switches from lost targets to their replacements."""
MAX_RESULT_TEXT_LENGTH: Final = 1_024
"""The maximum length of the error message in the result of a command."""


# ---- notices (notifications to external receivers), logs and the audit trail

MAX_PENDING_NOTICES: Final = 256
"""Beyond this many undelivered notices, the oldest is dropped and counted."""
MAX_NOTIFIERS: Final = 8
"""The maximum number of distinctly named receivers of notices in one cluster."""
MAX_LOG_LINE_LENGTH: Final = 4 * 1024
"""The maximum length of one line that the proxy process buffers."""

# ---- identity

MAX_CALLER_LENGTH: Final = 300
"""The maximum length of the name or the address of a caller."""
MAX_API_TOKENS: Final = 200
"""The maximum number of unexpired API tokens.

Up to the same number of expired tokens is kept, in case they only appear expired because the clock is wrong.
"""
MAX_JOIN_TOKENS: Final = 64
"""The maximum number of unexpired join tokens. Up to the same number of expired ones is kept."""
MAX_TOKEN_LIFETIME: Final = 366 * 24 * 3600.0
JOIN_TOKEN_LIFETIME: Final = 3600.0
MAX_REVOKED_DIRECTORIES: Final = 1_000
"""The maximum number of revoked data directory ids. Beyond this, the oldest is forgotten.

The id of a node's data directory is revoked when the node is removed from the cluster.
"""
MAX_TRUSTED_AUTHORITIES: Final = 3  # A user's rotation may begin before an automatic one has ended.
MAX_PEM_LENGTH: Final = 4 * 1024
"""The maximum length of a CA certificate in PEM, and of a request for a certificate."""

# ---- documents and requests

MAX_DOCUMENT_BYTES: Final = 256 * 1024
"""The largest document that a peer accepts, and the largest file that the client reads."""
MAX_DOCUMENT_DEPTH: Final = 32
MAX_STEPS: Final = 200
MAX_ROLLOUT_STAGES: Final = 20
MAX_ITERATIONS: Final = 1_000
"""The maximum number of times that an experiment runs its sequence of steps.

In practice, the space that the runs take in the replicated state usually limits the iterations first.
"""
MAX_NAME_LENGTH: Final = 63
"""Names are DNS labels, so that they are valid in Kubernetes too."""
MAX_STEP_DURATION: Final = 24 * 3600.0
DEFAULT_DEADLINE: Final = 3600.0
MAX_DEADLINE: Final = 7 * 24 * 3600.0
MAX_LABELS: Final = 64
MAX_PROXIES: Final = 200
TEMPORARY_PROXY_LEASE: Final = 15.0
"""A temporary proxy is removed this long after its owner has last renewed it."""
MAX_PROXY_NAME_LENGTH: Final = 63
MAX_REASON_LENGTH: Final = 512
MAX_POD_NAME_LENGTH: Final = 253
"""The maximum length of a pod's name, as in Kubernetes."""
MAX_STEP_RETRIES: Final = 10
MAX_SCENARIO_FAULTS: Final = 16
MAX_PROBES: Final = 32
"""The maximum number of probes of one experiment."""
MAX_DEPENDENCY_CALLS: Final = 48
"""The maximum number of pairs of a probe or load and a dependency for which a task stores the calls per request."""
MAX_VARIABLES_SIZE: Final = 16 * 1024
"""The maximum size of the variables of one experiment, and of the result of an expression."""
MAX_EXPRESSION_LENGTH: Final = 1024

# ---- faults

MAX_FAULT_DELAY_MS: Final = 600_000.0
"""The longest delay that a fault may add. Ten minutes is longer than any client's timeout."""
MAX_MATCH_VALUES: Final = 64
"""The maximum number of values in one field of a matcher. Each is compared with every request."""
MAX_TRAFFIC_BYTES: Final = 1 << 40
"""The largest byte count (1 TiB) that a fault may set as a limit on total traffic or on traffic per second."""
MAX_CORRUPTION_RATIO: Final = 0.1
"""The maximum fraction of bytes that a fault may change. More would take the proxy's time away from other streams."""
MAX_HEADER_LENGTH: Final = 1_024
"""The maximum length of the value of a header that a fault sets."""
MAX_PATH_LENGTH: Final = 1_024
"""The maximum length of a path or a command argument in the parameters of a fault."""
MAX_FAULT_SPACE_BYTES: Final = 2**50
"""A fault can request at most 1 PiB of memory or disk space."""
IO_STRESS_FILE_BYTES: Final = 64 * 1024 * 1024
"""The size of the file that each disk stress process uses."""


# ---- Raft

MAX_PROPOSALS_IN_FLIGHT: Final = 256
MAX_COMMAND_BYTES: Final = 512 * 1024
MAX_REQUEST_ID_LENGTH: Final = 256
"""The maximum length of a request id, which identifies the retries of a command."""
HANDSHAKE_TIMEOUT: Final = 5.0
"""A connection is closed unless it identifies itself within this time."""
MAX_OPEN_HANDSHAKES: Final = 64
"""The maximum number of connections that have not yet identified themselves."""
WRITE_TIMEOUT: Final = 1.8
"""The time that a write to the Raft log waits for a quorum.

It is short enough that the caller learns of a failed write within two seconds.
"""
VOTER_COUNTS: Final = (3, 5, 7)
"""The numbers of voters that a cluster can want. The first is the default."""
MIN_REMOVE_AFTER: Final = 1.0
MAX_REMOVE_AFTER: Final = 10 * 366 * 24 * 3600.0
"""The range of the time after which the autopilot removes a failed observer."""
MAX_VOTERS: Final = max(VOTER_COUNTS) + 1
"""The maximum number of peers that vote in Raft elections.

Seven voters tolerate the loss of three, and more would only slow down every write. The eighth is the successor of a
voter that is about to stop, since it is promoted first. Further peers are observers, which only receive the log.
"""
LOG_BYTES_BEFORE_SNAPSHOT: Final = 16 * 1024 * 1024

# ---- proxy

MAX_PROXY_CONNECTIONS: Final = 4_096
"""The maximum number of connections of each proxy."""
PROXY_BUFFER_BYTES: Final = 256 * 1024
"""Reading pauses when this much is buffered for one direction of a connection."""
SPLICE_TRIGGER_BYTES: Final = 128 * 1024
"""A single read of this size indicates a bulk transfer, which the kernel may then move with splice(2)."""
MAX_HTTP_HEAD_BYTES: Final = 64 * 1024
MAX_CONTROL_FRAME_BYTES: Final = 1024 * 1024
PROXY_BACKLOG: Final = 1_024
"""The maximum number of connections that can wait to be accepted, even while the proxy process restarts."""
PROXY_CONNECT_TIMEOUT: Final = 10.0
"""An upstream counts as down unless it accepts a connection within this time.

This allows for four TCP SYN packets, which the kernel sends at 0, 1, 3 and 7 s.
"""
MAX_DELAYED_BYTES: Final = 8 * 1024 * 1024
"""The most data that a fault may hold back in one direction of a connection. At 80 MB/s, this is a 100 ms delay."""
MAX_TOTAL_DELAYED_BYTES: Final = 128 * 1024 * 1024
"""The most data that faults may hold back in all connections together.

Beyond this, the limit for each connection drops to PROXY_BUFFER_BYTES.
"""
MAX_SHAPED_BYTES: Final = 64 * 1024
"""The buffer of a fault that slows or stops a stream. It is small, so that the sender gets backpressure."""
MAX_OPEN_CALLS: Final = 16_384
"""The number of unanswered calls that are tracked on one connection. One read of a Redis pipeline may hold 10,000."""
MAX_PIPELINED_REQUESTS: Final = 1_024
"""Reading pauses when a connection has this many unanswered requests."""
MAX_REWRITE_BYTES: Final = 4 * 1024 * 1024
"""The largest message that is buffered for rewriting. A Redis reply that lists 16,384 slot ranges fits into it."""
PROXY_LINGER_SECONDS: Final = 2.0
"""After the last response, the client has this long to close the connection first."""
PROXY_ORPHAN_TIMEOUT: Final = 600.0
"""A proxy process exits after this long without a main process."""
MAX_RETAINED_EFFECTS: Final = 1_000
"""The maximum number of finished runs whose effects (the counters of their faults) the proxy process still keeps."""
CONTROL_CALL_TIMEOUT: Final = 5.0
"""The time for one call over a control socket, which connects the main process to the proxy process.

The same limit applies to receiving the rest of a partly read frame.
"""
CONTROL_RETRY_DELAY: Final = 0.02
"""The delay between attempts while briefly waiting for another process to act."""
MAX_CONTROL_FDS: Final = 253
"""The maximum number of file descriptors that the kernel passes in one message (SCM_MAX_FD).

This exceeds MAX_PROXIES, so one message can carry a descriptor for every proxy.
"""

# ---- HTTP API

MEMBERSHIP_TIMEOUT: Final = 20.0
"""The time for adding or removing a member.

Adding includes contacting the member, and removing may require handing over the leadership.
"""
MAX_HTTP_BODY_BYTES: Final = MAX_DOCUMENT_BYTES + 64 * 1024
"""The maximum size of a request body: a document, including its scenarios, and the JSON around it."""
VALIDATION_CPU_SECONDS: Final = 3
"""The CPU time for validating one document."""
VALIDATION_TIMEOUT: Final = 30.0
"""The wall-clock time for validating one document on a busy machine."""
VALIDATION_MEMORY_BYTES: Final = 512 * 1024 * 1024
"""The memory limit of a process that validates documents."""
MAX_PAGE_SIZE: Final = 200
"""The maximum number of items in one page of a list."""
DEFAULT_PAGE_SIZE: Final = 50
SSE_HEARTBEAT_INTERVAL: Final = 10.0
"""An idle event stream gets a comment this often, so that a dead connection is noticed."""
SSE_WRITE_TIMEOUT: Final = 20.0
"""A client that reads nothing from its event stream for this long is disconnected."""
MAX_TASK_SERIES: Final = 100
"""The maximum number of finished tasks that still have their own series in the metrics."""
MAX_OPERATION_NAMES: Final = 50
"""The maximum number of distinct database or broker operations that are counted separately.

The rest share one counter.
"""
MAX_ENDPOINT_SERIES: Final = 20
"""The maximum number of endpoints that have their own series in the metrics. The rest share one series."""
MAX_TASK_ID_LENGTH: Final = 80
"""The maximum length of a task id, which is the experiment's name, a hyphen and a unique suffix."""

# ---- runs on a node

INJECT_TIMEOUT: Final = 2.0
"""The time to inject all faults of a run. An overloaded host gets more, but none beyond the end of its lease."""
OBSERVE_TIMEOUT: Final = 2.0
"""The time to read back which faults of one type are active."""
FAULT_MONITOR_INTERVAL: Final = 0.5
"""The interval between checks of whether an active fault has ended by itself."""
DRIFT_CHECK_INTERVAL: Final = 2.0
"""The interval between comparisons of the machine with the undo journal, for the active fault types."""
MAX_TARGET_LOOKUPS: Final = 4
"""The maximum number of concurrent lookups of targets on one node. Each has a thread."""
MIN_LEASE_TO_INJECT: Final = 0.5
"""A node starts an injection only if more than this much of its lease remains.

Otherwise, the main process might still be injecting when the lease expires and the reaper starts to revert.
"""
MAX_RUN_ACTIONS: Final = 32
"""The maximum number of concurrent injections, reverts and reports on one node."""
RELOAD_CHECK_TIMEOUT: Final = 300.0
"""Before a reload, the installed code has this long to start and to check the peer's settings.

That takes about two seconds of CPU time, of which a busy machine may grant only a small share.
"""
RELOAD_CHECK_STALL_TIMEOUT: Final = 30.0
"""A check that uses no CPU time for this long is waiting for something, and is ended."""
SHUTDOWN_TIMEOUT: Final = 25
"""A stopping peer exits within this time, even if something hangs. The value must be an integer.

It is below the 30 s that both systemd and Kubernetes allow.
"""

# ---- readiness

MIN_FREE_DISK_BYTES: Final = 64 * 1024 * 1024
"""A node with less free space is degraded."""
FREE_DISK_BYTES_TO_RESUME: Final = 22 * 1024 * 1024
"""A peer whose disk was full takes part in Raft again with this much free space: two copies of the largest snapshot."""

# ---- recording

MAX_EVENT_NAME_LENGTH: Final = 256
"""The maximum length of any name by which events are counted, such as an endpoint or a node."""
MAX_EVENT_ENDPOINTS: Final = 200
"""The maximum number of endpoints whose events are counted separately. The rest share one counter."""
MAX_EVENT_STATUSES: Final = 31
"""The maximum number of statuses whose events are counted separately. The rest share one counter."""
EVENT_NAME_IDLE_TIMEOUT: Final = 3600.0
"""A name that has had no events for this long can lose its separate counter to a new name."""
MAX_EVENT_PROXIES: Final = 31
"""The maximum number of proxies whose traffic is recorded separately. The rest are recorded as one."""
MAX_LATENCY_ENDPOINTS: Final = 20
"""The number of endpoints that get a latency histogram. The busiest are chosen; more would not fit into memory."""
MAX_EVENT_CLOCK_SKEW: Final = 300.0
"""If an event's timestamp is more than this far in the future, the clock that produced it is assumed to be wrong."""
MAX_BUCKET_BYTES: Final = 512 * 1024
"""The maximum size of a traffic bucket. One with 200 endpoints of 100 requests each takes 40 KiB."""
MAX_QUEUED_BUCKETS: Final = 120
"""The maximum number of traffic buckets in each queue between the proxies and the analyst.

Beyond this, the oldest is dropped.
"""
MAX_BUCKET_SAMPLES: Final = 20
"""The maximum number of individual events in one traffic bucket."""

# ---- the analyst process

ANALYST_QUERY_TIMEOUT: Final = 20.0
"""The time for one query. Fitting a model takes seconds on a busy machine, and another fit may be running."""
MAX_ANALYST_MESSAGE_BYTES: Final = 16 * 1024 * 1024
"""The maximum size of one message between the main process and the analyst.

It must exceed `raftchaos.node.fanout.MAX_FANOUT_BYTES`.
"""
MAX_FORECAST_MINUTES: Final = 30 * 1_440
"""A forecast covers at most 30 days."""
DECOMPOSITION_SECONDS: Final = 7 * 86_400
"""The default length of the history that a decomposition splits into trend and seasons.

It equals the time for which five-minute data points are kept.
"""

# ---- the probe process

PROBES_SILENCE_TIMEOUT: Final = 15
"""A silent probe process is replaced after this time.

The process normally reports every second, but it starts slowly on a busy machine.
"""
MAX_PROBES_MESSAGE_BYTES: Final = 16 * 1024 * 1024
"""The maximum size of a probe process message. It holds the probes of dozens of maximum-size documents."""
MAX_PROBE_BODY_BYTES: Final = 1024 * 1024
"""A probe reads this much of a response."""
MAX_PROBE_TEXT_LENGTH: Final = 1024
"""The maximum length of a pattern, a path or a query in a probe."""
MAX_SEQUENCE_REQUESTS: Final = 16
"""The maximum number of requests in a sequence or login. A longer sequence would hardly fit into a probe's timeout."""
MAX_CAPTURES: Final = 8
"""The maximum number of values that are captured from one response. Each may need a search of the whole body."""

# ---- hooks and loads

MAX_HOOKS: Final = 10
"""The maximum number of hooks of one document."""
MAX_LOADS: Final = 10
"""The maximum number of loads of one document."""
MAX_JOBS: Final = 50_000
"""The maximum number of jobs in one job ledger. They take about 10 MB of memory."""
MAX_AUDITED_WRITES: Final = 500_000
"""The maximum number of a load's writes that one node records, to verify later that none was lost.

This many records take 8 MB of memory, and verifying them takes half a second.
"""

# ---- queries to all peers (fan-out)

FANOUT_TIMEOUT: Final = 8.0
"""A peer that has not responded within this time is reported as missing."""
MOVED_METRICS_TIMEOUT: Final = 15.0
"""A report searches Prometheus for at most this long, and then lists what it has found."""
MAX_MOVED_METRICS_SEARCHES: Final = 2
"""The number of such searches that a peer runs at a time."""
HEALTH_REPORTS_TIMEOUT: Final = 1.5
"""The status of the cluster waits this long for the nodes' reports from the leader, or from its successor."""

# ---- scans, which inject one fault at each call that a service makes

SCAN_LEASE: Final = 2.5
"""A fault or a lock of a scan ends this long after its last renewal, and so within three seconds of a freeze."""
SCAN_RENEWAL_INTERVAL: Final = SCAN_LEASE / 5
"""Several renewals in a row may be late on a busy machine without ending a fault."""
MAX_SQLITE_WAIT: Final = 5.0
"""A reading or a hold suspends a step of SQLite for at most this long, even if the scan keeps renewing its lease."""
