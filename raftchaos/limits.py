"""Limits, timeouts and intervals that several modules or their tests share.

A constant that only one module needs is defined in that module. Times are in seconds unless the name gives another
unit. Names that end in `_BYTES` are sizes, and names that end in `_LENGTH` bound a string.
"""

from __future__ import annotations

from typing import Final

# ---- leases and node health (see docs/architecture.md)

PING_INTERVAL: Final = 0.5
"""The time between two pings with which a node renews its lease."""
LEASE: Final = 3.0
"""A lease outlasts the longest period without a leader plus two pings."""
REVERT: Final = 2.0
"""The time for reverting faults. Every fault's declared revert time plus REVERT_SLACK fits into it."""
LATENESS: Final = 0.5
"""The allowance for a revert that starts late."""
MAIN_LEASE: Final = 3.0
"""Faults set through the toxiproxy API end this long after the main process was frozen or killed."""
FAILURE_MARGIN: Final = 1.03
"""The factor covers two clocks that each drift by 1%, with a small margin."""
FAILURE_AFTER: Final = (LEASE + REVERT) * FAILURE_MARGIN
"""After this time, a silent node's lease has expired and its faults are reverted."""
RUN_OVERDUE: Final = 20.0
"""A node gets no more leases once one of its runs exceeds its duration by this time."""
OFFER_TIMEOUT: Final = 8.0
"""A planned run that no node has requested is skipped after this time."""
REVERT_GIVE_UP: Final = 60.0
"""A run becomes `revertFailed` if its revert keeps failing for this long."""
REAPER_LOCK_WAIT: Final = 0.3
"""The reaper kills the main process if it cannot lock the undo journal within this time."""
PINGS_REMEMBERED: Final = 40
"""A node's pings can still be answered for 20 s."""
PONGS_PENDING: Final = 12
"""Pongs can wait for 6 s until their commit index is applied."""
LEADER_TICK: Final = 0.1
"""The leader checks its nodes and plans at least this often."""
PROPOSAL_PATIENCE: Final = 1.0
"""The leader repeats one of its own commands if it has had no effect after this time."""
HEALTH_SPAN: Final = 5.0
"""The period of one sample of a node's health. A few requests per second are enough for a sample."""
HEALTH_SPANS: Final = 12
"""Health samples are kept for one minute."""
REQUEST_LATE: Final = 5.0
"""An open request counts as late after this time without any response."""
UNWELL_REASONS: Final = 8
"""The number of reasons that one node can give for being degraded."""
UNWELL_REASON: Final = 120
TROUBLES: Final = 3
"""The recent problems that are remembered per node. A verdict looks back only a minute or two."""
CLEAN_POLL: Final = 0.1
"""A starting peer checks this often whether the previous reaper has exited."""

# ---- the replicated state

TASKS_UNFINISHED: Final = 1_000
TASKS_FINISHED: Final = 1_000
TASK_ENCODED: Final = 4 * 1024
"""The encoded size of one finished task."""
TASK_SERVICES: Final = 16
"""The services that a finished task lists."""
TASK_IDS_REMEMBERED: Final = 50_000
"""The ids of tasks that have left the history, which are kept as hashes."""
REQUESTS_REMEMBERED: Final = 10_000
"""The request ids whose results are kept, so that a retry gets the same result."""
SNAPSHOT: Final = 8 * 1024 * 1024
NODES: Final = 500
TARGET_SERVICES: Final = 16
PODS: Final = 100
"""Each pod takes about 150 bytes of the state."""
REQUESTS_BYTES: Final = 1024 * 1024
"""The total size of the remembered request ids and their results."""
SNAPSHOT_WORKING: Final = 2 * 1024 * 1024
"""The size of the nodes, the unfinished tasks and their runs. The history takes most of the snapshot."""
HALTS: Final = 256
SCHEDULES: Final = 100
FIRINGS: Final = 50
"""The past firings that a schedule remembers."""
STARTING_DEADLINE: Final = 300.0
"""A scheduled experiment may start this much later than its scheduled time."""
FREEZES: Final = 100
HALTS_LIFTED: Final = 1_000
"""The ids of lifted halts that are remembered."""
RUN_TARGETS: Final = 200
"""A node cannot have more proxies than this."""
EXPLANATION: Final = 768
"""The encoded reasons of a task. This exceeds MAX_REASON_LENGTH, which a caller's message alone may reach."""
JUDGED_REASON: Final = 400
"""Each encoded reason in the evaluation of a service."""
RUN_REASON: Final = 96
EFFECT_COUNTS: Final = 12
"""The counters that one fault reports."""
EFFECT_NAME: Final = 16
REPLACEMENTS: Final = 5
"""The number of times that a run moves on to the replacements of its targets."""
PAUSED_RUNS: Final = 32
"""A task can be paused until pauses have cut short this many of its runs, or one run per target."""
ANSWER_TEXT: Final = 1_024
"""The error message in the result of a command."""


# ---- notices, logs and the audit trail

NOTICES: Final = 256
"""Beyond this many undelivered notices, the oldest is dropped and counted."""
NOTICE_REASON: Final = 256
NOTIFIERS: Final = 8
"""The receivers with distinct names in one cluster."""
NOTICE_TRY: Final = 10.0
"""The time for one attempt to deliver a notice."""
NOTICE_RETRY: Final = 1.0
"""The delay doubles after each failed attempt."""
LINES_KEPT: Final = 100
"""The log lines of the proxy process that the main process has not yet collected."""
LINES_WAITING: Final = 10_000
"""The log lines that wait for a stalled disk. Further lines are dropped and counted."""
LINE_KEPT: Final = 4 * 1024
"""The length of one line that the proxy process buffers."""
AUDIT_FILE: Final = 8 * 1024 * 1024
"""A line of the audit trail takes about 400 bytes, or 60 to 110 when compressed."""
AUDIT_FILES: Final = 120
"""The files hold two weeks at two commands per second, which is 130 to 230 MiB when compressed."""
AUDIT_QUEUE: Final = 32_768
"""The records that wait for the disk. Each takes about 300 bytes."""
AUDIT_BATCH: Final = 1_000

# ---- identity

CALLER_TEXT: Final = 300
"""The name or the address of a caller."""
API_TOKENS: Final = 200
"""The tokens that have not expired. As many expired ones are kept too, because the clock may be wrong."""
JOIN_TOKENS: Final = 64
"""Join tokens are counted in the same way as API tokens."""
TOKEN_LONGEST: Final = 366 * 24 * 3600.0
JOIN_TOKEN_LIFE: Final = 3600.0
REVOKED: Final = 1_000
"""The data directories of removed nodes. Beyond this, the oldest is forgotten."""
AUTHORITY: Final = 4 * 1024
"""The length of a CA certificate in PEM, which is also the longest string in a message between peers."""

# ---- documents and requests

DOCUMENT: Final = 256 * 1024
"""The largest document that a peer accepts, and the largest file that the client reads."""
DOCUMENT_DEPTH: Final = 32
STEPS: Final = 200
STAGES: Final = 20
ITERATIONS: Final = 1_000
"""The total over all steps. The space for their runs in the state is usually the tighter limit."""
NAME: Final = 63
"""Names are DNS labels, so that they are valid in Kubernetes too."""
STEP_DURATION: Final = 24 * 3600.0
DEADLINE_DEFAULT: Final = 3600.0
DEADLINE: Final = 7 * 24 * 3600.0
LABELS: Final = 64
PROXIES: Final = 200
PROXY_NAME: Final = 63
TOXICS: Final = 500
"""The toxics that the toxiproxy API may set on one peer. All faults of a proxy process must fit into one control
frame.
"""
TOXIC_NAME: Final = 128
EVENT_STREAMS: Final = 64
"""The open server-sent event streams of one peer."""
REASON: Final = 512
POD_NAME: Final = 253
"""Kubernetes has the same limit."""
LABEL: Final = 128
"""The key or the value of a label."""
STEP_RETRIES: Final = 10
PROBLEMS_SHOWN: Final = 50
"""A message lists this many problems of a document and only counts the rest."""
SCENARIO_FAULTS: Final = 16
PROBES: Final = 32
"""The probes of one experiment."""
VARIABLES: Final = 16 * 1024
"""The size of the variables of one experiment, and of the result of an expression."""
EXPRESSION: Final = 1024
EXPRESSIONS: Final = 100
"""The distinct expressions in one document. Each takes about a millisecond to compile."""

# ---- faults

FAULT_DELAY_MS: Final = 600_000.0
"""Ten minutes is longer than any client's timeout."""
MATCH_TEXT: Final = 256
"""The length of one pattern of a matcher."""
MATCH_VALUES: Final = 64
"""The values in one field of a matcher. Each is compared with every request."""
TRAFFIC_BYTES: Final = 1 << 40
"""A limit on traffic or bandwidth can be at most 1 TiB."""
DAMAGE: Final = 0.1
"""The fraction of bytes that a fault may change. More would take the proxy's time away from other streams."""
HEADER_VALUE: Final = 1_024
"""The value of a header that a fault sets."""
HOST_LOOK_UP_WAIT: Final = 1.0
"""The time to resolve one host name. INJECT_TIMEOUT bounds the whole injection."""
FAULT_PATH: Final = 1_024
"""A path or a command argument in the parameters of a fault."""
FAULT_SPACE: Final = 2**50
"""A fault can name at most 1 PiB of memory or disk space."""
FAULT_MEMORY_FLOOR: Final = 256 * 1024 * 1024
"""Faults leave this much memory available, or 5% of the total if that is more."""
FAULT_PROCESSES_LEFT: Final = 64
"""The processes and threads that a stressor leaves for the peer and the machine."""
FAULT_IO_FILE: Final = 64 * 1024 * 1024
"""The file of each process that stresses a disk."""


# ---- consensus

PROPOSALS_IN_FLIGHT: Final = 256
COMMAND: Final = 512 * 1024
REQUEST_ID: Final = 256
"""A request id identifies the retries of a command."""
FRAME: Final = 4 * 1024 * 1024
HANDSHAKE: Final = 5.0
"""A connection is closed unless it identifies itself within this time."""
HANDSHAKES_OPEN: Final = 64
"""The connections that have not yet identified themselves."""
WRITE_TIMEOUT: Final = 1.8
"""A write without a quorum gets its response within two seconds."""
VOTERS: Final = 7
"""Seven voters tolerate the loss of three, and more would only slow down every write. Further peers become
observers.
"""
OBSERVER_MESSAGES: Final = 2_000
"""The messages per second that a leader sends to all observers together. Each takes about 50 µs."""
LOG_ENTRIES_BEFORE_SNAPSHOT: Final = 20_000
LOG_BYTES_BEFORE_SNAPSHOT: Final = 16 * 1024 * 1024

# ---- proxy

PROXY_CONNECTIONS: Final = 4_096
"""The limit applies to each proxy."""
PROXY_BUFFER: Final = 256 * 1024
"""Reading pauses when this much is buffered for one direction of a connection."""
PROXY_SPLICE_READ: Final = 128 * 1024
"""A single read of this size indicates a bulk transfer, which the kernel may then move with splice(2)."""
PROXY_SPLICE_LEAST: Final = 1024 * 1024
"""Splicing pays off only if this much is still to come."""
HTTP_HEAD: Final = 64 * 1024
CONTROL_FRAME: Final = 1024 * 1024
PROXY_BACKLOG: Final = 1_024
"""The connections that can wait to be accepted, even while the proxy process restarts."""
PROXY_ACCEPTS: Final = 16
"""The connections accepted per iteration of the event loop. With one per iteration, 1000 new connections would wait
10 s behind the busy ones.
"""
PROXY_CONNECT: Final = 10.0
"""An upstream counts as down unless it accepts within this time. SYNs are sent at 0, 1, 3 and 7 s."""
PROXY_NEXT_ADDRESS: Final = 0.25
"""If an address does not respond within this time, the next one is tried in parallel (RFC 8305)."""
PROXY_DELAYED: Final = 8 * 1024 * 1024
"""A fault may hold back this much in one direction, which is 100 ms at 80 MB/s."""
PROXY_DELAYED_TOTAL: Final = 128 * 1024 * 1024
"""The total over all connections. Beyond it, each connection gets only PROXY_BUFFER_BYTES."""
PROXY_SHAPED: Final = 64 * 1024
"""A fault that slows or stops a stream buffers little, so that the sender feels the backpressure."""
PROXY_PIPELINE: Final = 1_024
"""Reading pauses when a connection has this many unanswered requests."""
HTTP2_STREAMS: Final = 1_024
"""The open streams that are tracked per connection."""
PROXY_REWRITTEN: Final = 4 * 1024 * 1024
"""The largest message that is buffered for rewriting. It is enough for 16,384 Redis slot ranges."""
PROXY_LINGER: Final = 2.0
"""After the last response, the client has this long to close the connection first."""
PROXY_TLS_END: Final = 60.0
"""A TLS client has this long to read the remaining data and to confirm the shutdown."""
PROXY_PINNED: Final = 60.0
"""After a client rejects a proxy's certificate, its traffic is relayed undecrypted for this long."""
PROXY_CALLERS: Final = 256
"""A proxy remembers for this many kinds of clients whether they trust its certificate."""
PROXY_ORPHAN: Final = 600.0
"""A proxy process exits after this long without a main process."""
PROXY_EFFECTS: Final = 1_000
"""The finished runs whose effects the proxy process keeps until they are discarded."""
CONTROL_CALL: Final = 5.0
"""The time for one call over a control socket, and for the rest of a frame that has begun."""
CONTROL_PING: Final = 1.0
"""The main process checks this often whether the proxy process responds."""
CONTROL_BUSY: Final = 30.0
"""Even a busy proxy process counts as hung after this long without a response."""
REAPER_LOOK: Final = 0.5
"""A proxy process with active faults checks this often whether a reaper is running."""
CONTROL_RETRY: Final = 0.02
"""The delay between attempts while waiting for something that another process is about to do."""
CONTROL_FDS: Final = 253
"""The file descriptors that the kernel passes in one message (SCM_MAX_FD). This exceeds MAX_PROXIES."""

# ---- HTTP API

MEMBERSHIP_TIMEOUT: Final = 20.0
"""The time for a join, which must reach the new member, or a removal, which may need a handover."""
HTTP_BODY: Final = DOCUMENT + 64 * 1024
"""A document and its JSON envelope. Scenarios count as part of the document."""
CHECKED: Final = 64 * 1024
"""The longest YAML text that a peer parses. A longer one could occupy its CPU for seconds."""
HTTP_BODY_STRANGER: Final = 16 * 1024
"""The body of an unauthenticated request, which is a sign-in or a join."""
READING_TIME: Final = 3
"""The CPU time for validating one document."""
READING_WAIT: Final = 30.0
"""The wall-clock time for validating one document on a busy machine."""
READING_MEMORY: Final = 512 * 1024 * 1024
"""The memory of a process that validates documents."""
READING_TURN: Final = 5.0
"""A document waits this long for the same caller's earlier documents."""
HTTP_BODY_TIME: Final = 20.0
"""The body of a request must arrive within this time."""
HTTP_CONNECTIONS: Final = 512
"""The limit applies to each HTTP port of a peer. Beyond it, unauthenticated connections are closed first."""
PAGE: Final = 200
"""The items in one page of a list."""
PAGE_DEFAULT: Final = 50
EVENT_HEARTBEAT: Final = 10.0
"""An idle event stream gets a comment this often, so that a dead connection is noticed."""
EVENT_STREAM_WRITE: Final = 20.0
"""A client that reads nothing from its event stream for this long is disconnected."""
TASK_SERIES: Final = 100
"""The finished tasks that still have their own series in the metrics."""
OPERATIONS: Final = 50
"""The names of commands and queries that are counted separately. The rest share one counter."""
ENDPOINT_SERIES: Final = 20
"""The endpoints that have their own series in the metrics. The rest share one series."""
TASK_ID: Final = 80
"""A task id is the experiment's name, a hyphen and a unique suffix."""

# ---- runs on a node

INJECT_TIMEOUT: Final = 2.0
"""The time to inject all faults of a run. It ends early if the lease expires."""
CAN_WAIT: Final = 2.5
"""Target nodes report within this time whether they can run a task. A client waits WRITE_TIMEOUT longer."""
WELL_WAIT: Final = 3.0
"""The degraded nodes that a task names have this long to recover. A client waits WRITE_TIMEOUT longer."""
CAN_LOOK: Final = 0.25
"""During a capability check, the peer polls this often whether a target node is reachable or down."""
OBSERVE_TIMEOUT: Final = 2.0
"""The time to read back which faults of one type are active."""
LOST_LOOK: Final = 0.5
"""The interval between checks of whether an active fault has ended by itself."""
FAULT_LOOK: Final = 2.0
"""The interval between comparisons of the machine with the undo journal, for the active fault types."""
LOOKS: Final = 4
"""The concurrent lookups of targets on one node. Each has a thread."""
LOOK_TIMEOUT: Final = 10.0
"""A slower lookup counts as hung, for example on a file system whose server is gone."""
START_MARGIN: Final = 0.5
"""An injection needs this much of the lease to remain. Otherwise the reaper might find the main process still
injecting.
"""
UNDO_WRITE: Final = 1.0
"""A revert that cannot be written to the undo journal within this time counts as not done."""
RUN_ACTIONS: Final = 32
"""The concurrent injections, reverts and reports on one node."""
ASK_AGAIN: Final = 2.0
"""A node that waits for others repeats its request to start a run after this time. OFFER_TIMEOUT outlasts one lost
request.
"""
OFFER_DELAY: Final = 0.5
"""A node waits for a fraction of this time, derived from the node and the run, before it requests an offered run."""
REVERT_LOOK: Final = 2 * REVERT
"""A revert that has not returned after this time counts as hung."""
REVERT_RETRY_MAX: Final = 5.0
HALTS_LOCAL: Final = 64
"""The halts that a peer keeps on disk until they reach the log."""
HALT_FOLLOWS: Final = 5.0
"""A run that its node stopped for a halt waits this long for the halt to reach the log."""
ENDING: Final = 25
"""A peer exits within this many whole seconds, whatever hangs. Both systemd and Kubernetes give it 30."""

# ---- readiness

LOOP_LATE: Final = 1.0
"""A node is degraded if its event loop lags by more than this on average."""
DISK_SYNC: Final = 0.5
"""A node with a slower fsync is degraded: a vote takes two synced writes, and peers wait only 1.2 s for each other.
"""
DISK_FREE: Final = 64 * 1024 * 1024
"""A node with less free space is degraded."""
INODES_FREE: Final = 32
"""A node with fewer free inodes is degraded."""
HAND_OVER: Final = 1.0
"""A stopping leader gives its successor this long to take over."""

# ---- recording

EVENT_NAME: Final = 256
"""Any name by which events are counted, such as an endpoint or a node."""
EVENT_TYPES: Final = 31
"""In each dimension, only a limited number of names is counted separately. The rest share one counter."""
EVENT_ENDPOINTS: Final = 200
EVENT_STATUSES: Final = 31
EVENT_IDLE: Final = 3600.0
"""A name that has had no events for this long can be evicted for another."""
EVENT_BUSIEST: Final = 20
"""The busiest endpoints, whose latencies are kept. More histograms would not fit into memory."""
EVENT_AHEAD: Final = 300.0
"""An event that lies further in the future comes from a wrong clock."""
CELL: Final = 512 * 1024
"""The size of a traffic bucket. One with 200 endpoints of 100 requests each takes 40 KiB."""
CELLS_WAITING: Final = 120
"""The traffic buckets that wait for the main process, or there for the analyst. Beyond this, the oldest is dropped.
"""
ENDPOINT: Final = 128
"""The name that the data plane gives to an endpoint."""
CELL_SAMPLES: Final = 20
"""The individual events in one traffic bucket."""

# ---- the analyst process

ANALYST_ANSWER: Final = 20.0
"""Fitting a model takes seconds on a busy machine, and another fit may already be running."""
ANALYST_MESSAGE: Final = 16 * 1024 * 1024
"""One message between the main process and the analyst. It must hold more than MAX_FANOUT_BYTES."""
CELL_SECONDS: Final = 1.0
"""Traffic buckets are passed to the analyst this often."""
ANALYST_QUEUE: Final = 256
"""The messages that wait for the analyst. The queue holds over a minute of traffic buckets during a fit."""
FORECAST_MINUTES: Final = 1_440
"""A forecast covers at most one day."""
DECOMPOSED_SECONDS: Final = 7 * 86_400
"""The default range of a decomposition. Five-minute steps are kept for this long."""
SEASONS: Final = 4
"""The seasonal periods of one decomposition."""
ANALYST_QUESTIONS: Final = 32
"""The queries that wait for a response."""
ANALYST_END: Final = 5.0
"""The analyst has this long to save its recording when the main process stops it."""
ANALYST_SILENT: Final = 120
"""The analyst reports every second, but a fit, or catching up on two days, takes several seconds."""

# ---- the probe process

PROBES_IDLE: Final = 60
"""The process exits after this long without a probe."""
PROBES_SILENT: Final = 15
"""The process reports every second, but starting takes several seconds on a busy machine."""
PROBES_MESSAGE: Final = 16 * 1024 * 1024
"""One message can hold the probes of dozens of the largest documents."""
PROBE_BODY: Final = 1024 * 1024
"""A probe reads this much of a response."""
PROBE_TEXT: Final = 1024
"""A pattern, a path or a query in a probe."""
PROBE_JUDGING: Final = 0.05
"""The CPU time for checking one response, because a regular expression might never finish."""

# ---- hooks and loads

HOOKS: Final = 10
"""The hooks of one document."""
LOADS: Final = 10
"""The loads of one document."""
LOAD_RATE: Final = 1_000.0
"""The requests per second of one load. One core can send about twice as many."""
LEDGER_WRITES: Final = 500_000
"""The writes that one node records for a write audit. They take 8 MB, and half a second to compare."""
LOAD_OPEN: Final = 2_000
"""The unanswered requests of one load. Further requests are not sent and count as failed."""

# ---- queries to all peers (fan-out)

PEER_ANSWER: Final = 1536 * 1024
"""Two days of per-minute histograms take a third of this."""
PEER_FINDINGS: Final = 2_100
"""The anomalies or insights in one response. A peer keeps 2,000."""
PEERS_ANSWERS: Final = 12 * 1024 * 1024
"""The total size of all peers' responses to one query."""
PEERS_PATIENCE: Final = 8.0
"""A peer that has not responded within this time is reported as missing."""
PEERS_AT_ONCE: Final = 32
"""The peers that are queried at the same time."""
PEERS_QUESTIONS: Final = 3
"""The queries to all peers that one peer runs at the same time."""

# ---- exploration

EXPLORE_PROXIES: Final = 64
"""The proxies at which one exploration may inject faults."""
EXPLORE_FAULTS: Final = 256
"""Each kind of fault at each proxy counts as one."""
EXPLORE_AT_ONCE: Final = 3
"""The faults that a weak spot may consist of."""
EXPLORE_DRAWN: Final = 8
"""The faults of one request."""
EXPLORE_ENDPOINTS: Final = 16
"""The endpoints of the entry proxy whose requests take part."""
EXPLORE_ENDPOINT_SHARE: Final = 0.2
"""The fraction of one endpoint's requests that may take part, unless the share of all requests is higher."""
EXPLORE_TICKETS: Final = 2_000
"""The trials in one assignment."""
EXPLORE_TICKET_LIFE: Final = 2.0
"""An entry proxy that gets no new assignment stops harming requests after this time."""
EXPLORE_PATIENCE: Final = 15.0
"""An open request counts as late this long after its latency objective, or after twice this time without one."""
EXPLORE_HELD: Final = 60.0
"""A trial may make a request hang for this long."""
EXPLORE_FINDINGS: Final = 96 * 1024
"""The size of an exploration's findings in the replicated log."""
