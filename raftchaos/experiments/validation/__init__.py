"""The validation of whole documents, and their resolution into experiments.

*Structural validation* checks one document against its model class. This package runs that validation, and adds the
checks that a single class cannot make: references to scenarios, probes and other experiments, parameters that depend on
the type of a fault or probe, and settings with which an experiment could never reach a verdict. *Resolution* happens in
the same pass. It looks up every reference and fills in every default, which yields a `ResolvedOrchestration`.

Most functions here do not raise errors. They add problems to a `ValidationContext` and continue, so that a user sees
all problems at once. Many of them read the *raw* data of a document, which is plain and may be invalid, rather than its
model, because a document with a structural error has no model. `loader` is the public entry point, and raises the
collected problems.

- `document` drives the validation, and builds the resolved experiment. Start reading here.
- `application` replaces an experiment's references to an Application document, before anything is validated.
- `faults` resolves the faults of scenarios and steps, and defines `ValidationContext`.
- `probes` resolves probes and hooks, and checks assertions.
- `steps` handles conditions, nested experiments and pod targets, and `step_variants` ramps and searches.
- `cell` checks the annotations that give an experiment a cell of the result matrix.
- `suite` validates a ChaosSuite with the experiments in it.
- `secrets` finds the secret values, and refuses those that could not be kept.
- `default_pods` supplies the default target in a Kubernetes resource.
- `unsupported_formats` recognizes the documents of other chaos tools.
- `validator_pool` validates in worker processes with resource limits, and `messages` has the API's bodies for that.
"""
