"""The scan, which finds the weaknesses of a service by injecting a fault at each call that it makes.

    target --calls--> proxies --> dependencies
      ^                  ^
      | work             | faults
    workload ------> procedures --> history --> checks --> log --> verdict --> report

| concept   | what it is                                                             | where              |
|-----------|------------------------------------------------------------------------|--------------------|
| target    | The program under test, which the scan starts, watches and stops.      | `targets`          |
| workload  | Its work: HTTP requests, flows, a batch job, or queued jobs.           | `workloads`        |
| trial     | Some of that work under chosen faults.                                 | `model.trials`     |
| procedure | A way to carry out a trial, such as holding a call.                    | `procedures.kinds` |
| batch     | Trials that share their runs, and one health check.                    | `procedures.batch` |
| suspect   | A trial that must run again alone, to confirm or to rule out a cause.  | `engine.suspects`  |
| history   | What happened in one trial.                                            | `history`          |
| check     | A kind of weakness. It plans trials, judges histories, and words both. | `checks`           |
| log       | What each check has made of each run. It only grows.                   | `engine.trial_log` |
| site      | Where a fault is injected, such as a commit point. Coverage counts it. | `results.sites`    |
| case      | A test case: the result of one check at one site.                      | `engine.coverage`  |
| verdict   | It follows from the findings, and from what is suspicious or untested. | `results.verdict`  |

Each folder imports only from those further down in this list, which `setup.cfg` enforces:

- `workflow` is a whole scan: it starts the proxies and the target, and runs the engine.
- `engine` is the loop that screens batches of trials, and confirms their suspects.
- `recording` stores what a scan has observed, so that the checks can judge it again.
- `workloads` give the target its work, and `procedures` carry out the trials.
- `source_lines` asks the target for its stacks, which show the line of code behind a finding.
- `targets` start, watch and stop the program under test.
- `databases` reads the rows that the target has stored.
- `secrets` finds the user's credentials, and keeps them out of reports.
- `inputs` is what the user asks for. `proxies` runs the proxies, switches their faults, and receives their calls.

The others only compute:

- `checks` has one module for each check, and their interface in `checks.framework`.
- `wording` builds the report, with the `evidence` for each finding and the `advice` on how to fix it.
- `reports` renders it as HTML, Markdown, JSON, JUnit or SARIF.
- `planning` keeps the knowledge of a scan, and derives trials from it.
- `results` is the output of a scan as data.
- `history` holds the events of a trial, and works out what they have stored.
- `model` defines the terms that all others use, such as a trial, a case, and the profile of a request.

Start reading at `engine.loop`, and at `checks.wrong_status`. `DESIGN.md` gives the reasons for the design.

The names in `__all__` are public: `Scan` runs a scan, and the others serve to write a check.
"""

lazy from raftchaos.scan.checks.framework.check import Check, Evidence, JobCheck, Judgment, Plan, Weakness
lazy from raftchaos.scan.history.requests import History
lazy from raftchaos.scan.inputs.declared_requests import parse_url_options
lazy from raftchaos.scan.inputs.plan import ScanPlan
lazy from raftchaos.scan.model.cases import GapKind, NotApplicable, NotTested
lazy from raftchaos.scan.model.harms import Severity
lazy from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
lazy from raftchaos.scan.planning import faults
lazy from raftchaos.scan.planning.knowledge import Knowledge
lazy from raftchaos.scan.results.scan_result import Dependency, Description, Finding
lazy from raftchaos.scan.workflow.scan import Scan

__all__ = [
    "Check",
    "Dependency",
    "Description",
    "DistinctCall",
    "Evidence",
    "Finding",
    "GapKind",
    "History",
    "JobCheck",
    "Judgment",
    "Knowledge",
    "NotApplicable",
    "NotTested",
    "Plan",
    "RequestProfile",
    "Scan",
    "ScanPlan",
    "Severity",
    "Weakness",
    "faults",
    "parse_url_options",
]
