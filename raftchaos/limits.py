"""The bounds that several files or their tests share, each with its reason; others are in the file that uses them.
Times are in seconds, sizes in bytes, unless a name says otherwise."""

from __future__ import annotations

from typing import Final

# ---- leases (docs/architecture.md); L is longer than the longest leader gap plus two pings
PING_INTERVAL: Final = 0.5
LEASE: Final = 3.0
REVERT: Final = 2.0  # every fault's declared revert time plus LATENESS fits
LATENESS: Final = 0.5
MAIN_LEASE: Final = 3.0  # what a caller of the toxiproxy API has set ends so long after main was frozen or killed
FAILURE_MARGIN: Final = 1.03  # two clocks that drift apart by 1 % each, and a little
FAILURE_AFTER: Final = (LEASE + REVERT) * FAILURE_MARGIN
RUN_OVERDUE: Final = 20.0  # a run that is this long past its duration stops its node's leases
OFFER_TIMEOUT: Final = 8.0  # a planned run that nobody asked for is skipped after this
REVERT_GIVE_UP: Final = 60.0  # a revert that fails this long makes its run revertFailed
REAPER_LOCK_WAIT: Final = 0.3  # the reaper kills main if it cannot have the undo journal's lock in this time
PINGS_REMEMBERED: Final = 40  # pings of a node that can still be answered: 20 s of them
PONGS_PENDING: Final = 12  # pongs that wait for their commit index to be applied: 6 s of them
LEADER_TICK: Final = 0.1  # the leader looks at its nodes and plans at least this often
PROPOSAL_PATIENCE: Final = 1.0  # the leader repeats a command of its own that has changed nothing by then
HEALTH_SPAN: Final = 5.0  # of one reading of a node's health; a few requests a second are enough for one
HEALTH_SPANS: Final = 12  # that are kept: a minute
REQUEST_LATE: Final = 5.0  # an open request without any answer for this long is late
UNWELL_REASONS: Final = 8  # of one node
UNWELL_REASON: Final = 120  # bytes of one of them
TROUBLES: Final = 3  # of a node that are remembered: a verdict looks back a minute or two
CLEAN_POLL: Final = 0.1  # how often a starting peer looks whether the old reaper is gone

# ---- state
TASKS_UNFINISHED: Final = 1_000
TASKS_FINISHED: Final = 1_000
TASK_ENCODED: Final = 4 * 1024  # a finished task in the state
TASK_SERVICES: Final = 16  # that a finished task names
TASK_IDS_REMEMBERED: Final = 50_000  # ids of tasks that left the history, as hashes
REQUESTS_REMEMBERED: Final = 10_000  # request ids whose result is kept for repeats
SNAPSHOT: Final = 8 * 1024 * 1024
NODES: Final = 500
TARGET_SERVICES: Final = 16  # of one step
PODS: Final = 100  # of one step; each takes some 150 bytes of the state
REQUESTS_BYTES: Final = 1024 * 1024  # ids and results of the remembered requests together
SNAPSHOT_WORKING: Final = 2 * 1024 * 1024  # nodes, unfinished tasks, their runs; the history fills most of SNAPSHOT
HALTS: Final = 256  # in force at once
SCHEDULES: Final = 100
FIRINGS: Final = 50  # that a schedule remembers
STARTING_DEADLINE: Final = 300.0  # seconds that an experiment may start later than its schedule says
FREEZES: Final = 100
HALTS_LIFTED: Final = 1_000  # ids of lifted halts that are remembered
RUN_TARGETS: Final = 200  # what one run is done to; a node has no more proxies
EXPLANATION: Final = 768  # bytes of the encoded reasons of a task; more than REASON, which a caller's message may fill
JUDGED_REASON: Final = 400  # bytes of each encoded reason in the judgement of a service
RUN_REASON: Final = 96  # bytes of a run's reason in the state
EFFECT_COUNTS: Final = 12  # counts that one fault reports
EFFECT_NAME: Final = 16
REPLACEMENTS: Final = 5  # times that a run continues at what has taken the place of its targets
PAUSED_RUNS: Final = 32  # a task may be paused until this many of its runs (or one of each target) were cut short by it
ANSWER_TEXT: Final = 1_024  # characters of an error's text in the log's answers


# ---- notices and audit
NOTICES: Final = 256  # that wait for their receivers; then the oldest goes, and is counted
NOTICE_REASON: Final = 256  # bytes of why
NOTIFIERS: Final = 8  # receivers of different names in a cluster
NOTICE_TRY: Final = 10.0  # one try to tell a receiver
NOTICE_RETRY: Final = 1.0  # before the next try; doubles
LINES_KEPT: Final = 100  # of what the proxy process has said and main has not taken
LINES_WAITING: Final = 10_000  # of a log whose disk hangs; later ones are lost, and counted
LINE_KEPT: Final = 4 * 1024  # characters of one
AUDIT_FILE: Final = 8 * 1024 * 1024  # bytes of a file of an audit trail; a line takes about 400, packed 60 to 110
AUDIT_FILES: Final = 120  # that are kept: two weeks of two commands a second, 130 to 230 MiB packed
AUDIT_QUEUE: Final = 32_768  # records that wait for the disk, of about 300 bytes
AUDIT_BATCH: Final = 1_000  # lines of one write

# ---- identity
CALLER_TEXT: Final = 300  # characters of a caller's name or address
API_TOKENS: Final = 200  # that have not ended; as many more are kept that have, by a clock that may be wrong
JOIN_TOKENS: Final = 64  # likewise
TOKEN_LONGEST: Final = 366 * 24 * 3600.0
JOIN_TOKEN_LIFE: Final = 3600.0
REVOKED: Final = 1_000  # data directories of removed nodes; then the one that was removed first is forgotten
AUTHORITY: Final = 4 * 1024  # a CA's certificate as PEM; also the longest text in a message between peers

# ---- documents and requests
DOCUMENT: Final = 256 * 1024  # what a peer takes; also the largest file that the client reads
DOCUMENT_DEPTH: Final = 32
STEPS: Final = 200
STAGES: Final = 20  # of a rollout
ITERATIONS: Final = 1_000  # of all steps; the room for their runs in the state is mostly less
NAME: Final = 63  # a DNS label, so that a name is good for Kubernetes too
STEP_DURATION: Final = 24 * 3600.0
DEADLINE_DEFAULT: Final = 3600.0
DEADLINE: Final = 7 * 24 * 3600.0
LABELS: Final = 64
PROXIES: Final = 200
PROXY_NAME: Final = 63
TOXICS: Final = 500  # of a peer, set by the toxiproxy API: all faults of a proxy process fit into CONTROL_FRAME
TOXIC_NAME: Final = 128
EVENT_STREAMS: Final = 64  # open server-sent event streams of a peer
REASON: Final = 512
POD_NAME: Final = 253  # characters of the name of a pod, as Kubernetes has it
LABEL: Final = 128  # characters of a label's key or value
STEP_RETRIES: Final = 10
PROBLEMS_SHOWN: Final = 50  # problems of one document that a message lists; the rest is counted
SCENARIO_FAULTS: Final = 16  # faults of one scenario
PROBES: Final = 32  # of one orchestration
VARIABLES: Final = 16 * 1024  # of one orchestration, and what an expression of them gives
EXPRESSION: Final = 1024
EXPRESSIONS: Final = 100  # different ones in a document: each takes about a millisecond to compile

# ---- faults
FAULT_DELAY_MS: Final = 600_000.0  # ten minutes: longer than any client's patience
MATCH_TEXT: Final = 256  # characters of one pattern
MATCH_VALUES: Final = 64  # values of one field of a matcher; each is compared with each request
TRAFFIC_BYTES: Final = 1 << 40  # of a limit of traffic or bandwidth: a tebibyte
DAMAGE: Final = 0.1  # part of the bytes that a fault changes: more would take the proxy's time from other streams
HEADER_VALUE: Final = 1_024  # characters of a header that a fault sets
HOST_LOOK_UP_WAIT: Final = 1.0  # for one of them: INJECT_TIMEOUT holds for all of an injection
FAULT_PATH: Final = 1_024  # characters of a path or an argument
FAULT_SPACE: Final = 2**50  # of memory or of a disk: a pebibyte
FAULT_MEMORY_FLOOR: Final = 256 * 1024 * 1024  # of memory stay available, or a twentieth of all if that is more
FAULT_PROCESSES_LEFT: Final = 64  # processes and threads that a load leaves to the peer and the machine
FAULT_IO_FILE: Final = 64 * 1024 * 1024  # of each process that loads a disk


# ---- consensus
PROPOSALS_IN_FLIGHT: Final = 256
COMMAND: Final = 512 * 1024
REQUEST_ID: Final = 256  # characters of the id by which a repeated command is recognized
FRAME: Final = 4 * 1024 * 1024  # one frame of the Raft port
HANDSHAKE: Final = 5.0  # a connection that has not said who it is by then is closed
HANDSHAKES_OPEN: Final = 64  # connections that have not said who they are yet
WRITE_TIMEOUT: Final = 1.8  # a write without a quorum is answered within two seconds
VOTERS: Final = 7  # three may be lost; more only make every write wait for more peers. Later peers observe
OBSERVER_MESSAGES: Final = 2_000  # that a leader sends a second to all observers together, at about 50 µs each
LOG_ENTRIES_BEFORE_SNAPSHOT: Final = 20_000
LOG_BYTES_BEFORE_SNAPSHOT: Final = 16 * 1024 * 1024

# ---- proxy
PROXY_CONNECTIONS: Final = 4_096  # of one proxy
PROXY_BUFFER: Final = 256 * 1024  # bytes held for one direction of a connection before reading pauses
PROXY_SPLICE_READ: Final = 128 * 1024  # bytes in one read that show a bulk transfer, which the kernel may then move
PROXY_SPLICE_LEAST: Final = 1024 * 1024  # bytes still to come that are worth it
HTTP_HEAD: Final = 64 * 1024
CONTROL_FRAME: Final = 1024 * 1024
PROXY_BACKLOG: Final = 1_024  # connections that wait to be accepted, also while the proxy process restarts
PROXY_ACCEPTS: Final = 16  # connections in a turn of the loop: one by one, 1000 would wait 10 s for those that are busy
PROXY_CONNECT: Final = 10.0  # an upstream that has taken no connection by then counts as down (SYN at 0, 1, 3 and 7 s)
PROXY_NEXT_ADDRESS: Final = 0.25  # an address that is silent so long gets company by the next one (RFC 8305)
PROXY_DELAYED: Final = 8 * 1024 * 1024  # bytes a fault may hold for one direction: 100 ms at 80 MB/s
PROXY_DELAYED_TOTAL: Final = 128 * 1024 * 1024  # of all connections; beyond it each has PROXY_BUFFER
PROXY_SHAPED: Final = 64 * 1024  # bytes a fault may hold that slows or stops a stream: the sender shall feel it
PROXY_PIPELINE: Final = 1_024  # requests of one connection without their answer before reading pauses
HTTP2_STREAMS: Final = 1_024  # open streams of one connection that are followed
PROXY_REWRITTEN: Final = 4 * 1024 * 1024  # bytes of one message that are held to change it: 16 384 ranges of slots
PROXY_LINGER: Final = 2.0  # after a last answer the client has this long to close first
PROXY_TLS_END: Final = 60.0  # a client of TLS has this long to take what was sent before the end, and to confirm it
PROXY_PINNED: Final = 60.0  # a client that has refused the certificate of a proxy is passed on unread this long
PROXY_CALLERS: Final = 256  # kinds of clients of which a proxy remembers whether they trust its certificate
PROXY_ORPHAN: Final = 600.0  # a proxy process that had no main this long ends
PROXY_EFFECTS: Final = 1_000  # ended runs whose effect is kept until it is forgotten
CONTROL_CALL: Final = 5.0  # one call over a control socket, and one frame once it has begun
CONTROL_PING: Final = 1.0  # main looks this often whether the proxy process answers
CONTROL_BUSY: Final = 30.0  # a proxy process that works and answers nothing for this long hangs all the same
REAPER_LOOK: Final = 0.5  # a proxy process with faults looks this often whether a reaper runs
CONTROL_RETRY: Final = 0.02  # between two tries of something that another process is about to do
CONTROL_FDS: Final = 253  # what the kernel passes in one message (SCM_MAX_FD); above PROXIES

# ---- HTTP API
MEMBERSHIP_TIMEOUT: Final = 20.0  # a join or a removal: the new member must be reached, the old one handed over
HTTP_BODY: Final = DOCUMENT + 64 * 1024  # a document within its JSON envelope; scenarios count as part of it
CHECKED: Final = 64 * 1024  # characters of YAML that a peer reads: a longer text could take its CPU for seconds
HTTP_BODY_STRANGER: Final = 16 * 1024  # of who has not said who calls: a sign-in, or a peer that joins
READING_TIME: Final = 3  # seconds of CPU time that a document may take
READING_WAIT: Final = 30.0  # seconds until it is read, on a machine that has other things to do
READING_MEMORY: Final = 512 * 1024 * 1024  # bytes of such a process
READING_TURN: Final = 5.0  # seconds that a caller's document waits for his earlier ones
HTTP_BODY_TIME: Final = 20.0  # a request's body is there by then
HTTP_CONNECTIONS: Final = 512  # of each HTTP port of a peer; beyond it one that has not said who calls is closed
PAGE: Final = 200  # the largest page of a list
PAGE_DEFAULT: Final = 50
EVENT_HEARTBEAT: Final = 10.0  # a comment on a silent stream, so that a dead connection is noticed
EVENT_STREAM_WRITE: Final = 20.0  # a reader that takes nothing this long is cut off
TASK_SERIES: Final = 100  # finished tasks that still have series in the metrics
OPERATIONS: Final = 50  # names of commands and queries that are kept apart; the rest counts together
ENDPOINT_SERIES: Final = 20  # endpoints with a series of their own in the metrics; the rest counts together
TASK_ID: Final = 80  # the name of an orchestration, a hyphen, and what makes it unique

# ---- runs on their node
INJECT_TIMEOUT: Final = 2.0  # all faults of a run together; the end of the lease cuts it shorter
CAN_WAIT: Final = 2.5  # targets say within this whether they can do a task; a client waits longer, by WRITE_TIMEOUT
WELL_WAIT: Final = 3.0  # degraded nodes that a task names have this long to recover; with WRITE_TIMEOUT, clients wait
CAN_LOOK: Final = 0.25  # how often it is looked meanwhile whether there is a way to a target, and whether it is down
OBSERVE_TIMEOUT: Final = 2.0  # to read back what of one type is active
LOST_LOOK: Final = 0.5  # how often it is looked whether an active fault has ended by itself
FAULT_LOOK: Final = 2.0  # between two looks, at the types that are active, at whether world and undo journal agree
LOOKS: Final = 4  # look-ups of targets at once on a node, each in a thread
LOOK_TIMEOUT: Final = 10.0  # what takes longer hangs, such as a file system whose server is gone
START_MARGIN: Final = 0.5  # of the lease must be left to begin an injection, or the reaper may find main still at it
UNDO_WRITE: Final = 1.0  # what was reverted waits this long to be written down, then counts as not reverted
RUN_ACTIONS: Final = 32  # injections, reverts and reports under way at once on a node
ASK_AGAIN: Final = 2.0  # after this, while it has to wait for others; OFFER_TIMEOUT outlasts a request that is lost
OFFER_DELAY: Final = 0.5  # takers of an offered run ask for it after a part of this, drawn from node and run
REVERT_LOOK: Final = 2 * REVERT  # a revert that has said nothing for this long hangs
REVERT_RETRY_MAX: Final = 5.0
HALTS_LOCAL: Final = 64  # halts that a peer remembers on disk until the log has them
HALT_FOLLOWS: Final = 5.0  # a run that its node ended for a halt waits this long for the halt to reach the log
ENDING: Final = 25  # whole seconds for a peer to end, whatever hangs; systemd and Kubernetes give it 30

# ---- vitals
LOOP_LATE: Final = 1.0  # a loop that is later than this on average makes its node degraded
DISK_SYNC: Final = 0.5  # a vote takes two synced writes, and peers wait 1.2 s for each other: slower is degraded
DISK_FREE: Final = 64 * 1024 * 1024  # less free space than this makes a node degraded
INODES_FREE: Final = 32  # and so do fewer files that could be made
HAND_OVER: Final = 1.0  # a leader that stops gives another this long to take over

# ---- recording
EVENT_NAME: Final = 256  # characters of an endpoint, a node, any name that events are counted by
EVENT_TYPES: Final = 31  # of each dimension this many names are kept apart, the rest are counted together
EVENT_ENDPOINTS: Final = 200
EVENT_STATUSES: Final = 31
EVENT_IDLE: Final = 3600.0  # a name without events this long makes room for another
EVENT_BUSIEST: Final = 20  # endpoints whose latencies are kept; more histograms would not fit the memory
EVENT_AHEAD: Final = 300.0  # events further ahead of the clock than this come from a wrong clock
CELL: Final = 512 * 1024  # bytes of a cell; one with 200 endpoints of 100 requests each has 40 KiB
CELLS_WAITING: Final = 120  # cells that wait for main, and in main for the analyst; then the oldest is dropped
ENDPOINT: Final = 128  # characters of an endpoint that the data plane names
CELL_SAMPLES: Final = 20  # single events in a cell

# ---- the analyst process
ANALYST_ANSWER: Final = 20.0  # a fit takes seconds on a busy machine, and one may be under way
ANALYST_MESSAGE: Final = 16 * 1024 * 1024  # bytes of one message between main and the analyst: PEERS_ANSWERS and more
CELL_SECONDS: Final = 1.0  # cells are handed to the analyst this often
ANALYST_QUEUE: Final = 256  # messages that wait for the analyst: over a minute of cells while it makes a fit
FORECAST_MINUTES: Final = 1_440  # that are predicted at most: a day
DECOMPOSED_SECONDS: Final = 7 * 86_400  # the default range of a decomposition: five-minute steps are kept this long
SEASONS: Final = 4  # periods that one decomposition can be given
ANALYST_QUESTIONS: Final = 32  # questions that wait for an answer
ANALYST_END: Final = 5.0  # it saves its recording within this when main lets it go
ANALYST_SILENT: Final = 120  # seconds: it reports every second, a fit or two days to catch up with take some

# ---- the process that asks probes
PROBES_IDLE: Final = 60  # seconds without a probe after which it ends
PROBES_SILENT: Final = 15  # seconds: it says something every second, a start on a busy machine takes some
PROBES_MESSAGE: Final = 16 * 1024 * 1024  # bytes of one: the probes of dozens of the largest documents
PROBE_BODY: Final = 1024 * 1024  # bytes of an answer that are read
PROBE_TEXT: Final = 1024  # characters of a pattern, a path or a query in a probe
PROBE_JUDGING: Final = 0.05  # seconds of a CPU for one answer: a regular expression may never end

# ---- the process that sends loads
HOOKS: Final = 10  # of one document
LOADS: Final = 10  # of one document
LOAD_RATE: Final = 1_000.0  # requests a second of one load: a core sends about twice as many
LEDGER_WRITES: Final = 500_000  # that one node notes for a ledger: 8 MB, and half a second to compare them
LOAD_OPEN: Final = 2_000  # requests of one load that wait for an answer; more are not sent, and have failed

# ---- questions to other peers
PEER_ANSWER: Final = 1536 * 1024  # bytes of it: two days of histograms by minute have a third of that
PEER_FINDINGS: Final = 2_100  # anomalies or insights in it: a peer keeps 2,000
PEERS_ANSWERS: Final = 12 * 1024 * 1024  # bytes of all peers' answers to one question
PEERS_PATIENCE: Final = 8.0  # a peer that has not answered another by then is told as one that did not
PEERS_AT_ONCE: Final = 32  # peers that are asked at the same time
PEERS_QUESTIONS: Final = 3  # questions to all peers that one peer has under way

# ---- the search for weak spots
EXPLORE_PROXIES: Final = 64  # that one search may break
EXPLORE_FAULTS: Final = 256  # each kind of fault at each proxy is one
EXPLORE_AT_ONCE: Final = 3  # faults that a weak spot may need
EXPLORE_DRAWN: Final = 8  # faults of one request
EXPLORE_ENDPOINTS: Final = 16  # of the entry, whose requests take part
EXPLORE_ENDPOINT_SHARE: Final = 0.2  # of the requests of one endpoint that take part, unless more of all may
EXPLORE_TICKETS: Final = 2_000  # in one deal
EXPLORE_TICKET_LIFE: Final = 2.0  # seconds; an entry that gets no new deal harms nobody after it
EXPLORE_PATIENCE: Final = 15.0  # seconds after its promised time (without one: twice) an open request counts as late
EXPLORE_HELD: Final = 60.0  # seconds for which a ticket may make a request hang
EXPLORE_FINDINGS: Final = 96 * 1024  # bytes in the log
