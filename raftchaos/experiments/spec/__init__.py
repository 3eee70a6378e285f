"""The sections of the documents that users write, as `SpecModel` classes.

Each class declares the fields of one mapping, and checks the rules that involve only these fields. Rules that span
several sections are in `raftchaos.experiments.validation`. Users see the docstrings of these classes and the
descriptions of their fields, in JSON schemas, Kubernetes CRDs and reference pages.

- `documents` defines the kinds of document: ChaosOrchestration, ChaosScenario and Application. Start reading here.
- `steps` defines which faults are injected, and `targets` on which nodes or pods.
- `conditions` evaluates the `when` of a step, and `ramp` expands a step into several of increasing strength.
- `rollouts` repeats the steps on a growing number of nodes.
- `steady_state` defines the probes that watch the service, and `assertions` the conditions on the whole task.
- `load` defines the requests that raftchaos sends.
- `hooks` defines the actions before the first fault and after the last one.
- `safety` limits the duration and the blast radius (how many targets may be affected at once).
- `schedule` defines when the cluster runs the experiment by itself, and `cron` computes those times.
- `variables` substitutes `{{ name }}` before anything else is validated.
- `builtin_scenarios` has ready-made groups of faults, and `templates` has example documents.
"""
