apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: chaosorchestrations.raftchaos.io
spec:
  group: raftchaos.io
  scope: Namespaced
  names:
    kind: ChaosOrchestration
    listKind: ChaosOrchestrationList
    plural: chaosorchestrations
    singular: chaosorchestration
    categories:
    - raftchaos
    shortNames:
    - chaos
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        description: 'An experiment: steps that inject faults, and the nodes or pods that they target. The same document as
          in the files of `raftchaos run`.'
        required:
        - spec
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The faults, their targets, and the safety limits.
            type: object
            properties:
              description:
                description: The question that the experiment answers, for people.
                type: string
                default: ''
                maxLength: 4096
              environment:
                description: Which environment it is meant for, such as prod. Nodes whose peers were started with `--environment`
                  accept only experiments with the same value.
                type: string
                pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                minLength: 1
                maxLength: 63
              coordinationMode:
                description: 'parallel: all targets run a step together; sequential: one target after another runs all steps;
                  leaderAssigned: each step is given to the least loaded target; peerToPeer: targets take the steps themselves.'
                type: string
                enum:
                - parallel
                - sequential
                - leaderAssigned
                - peerToPeer
                default: parallel
              targetNodes:
                description: 'Which nodes; default: all active ones.'
                type: object
                properties:
                  names:
                    description: Names of nodes.
                    type: array
                    minItems: 1
                    maxItems: 500
                    x-kubernetes-list-type: set
                    items:
                      type: string
                      pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                      minLength: 1
                      maxLength: 63
                  selector:
                    description: Labels that a node must have, all of them.
                    type: object
                    maxProperties: 64
                    additionalProperties:
                      type: string
                  count:
                    description: This many of these nodes; in the mode peerToPeer, how many take each step.
                    type: integer
                    minimum: 1
                    maximum: 500
                  percent:
                    description: Percentage of these nodes, 1 to 100, rounded up, at least one node.
                    type: integer
                    minimum: 1
                    maximum: 100
                  onNoTargets:
                    description: 'What to do if no node matches: fail the task (the default), or skip it.'
                    type: string
                    enum:
                    - fail
                    - skip
                    default: fail
                x-kubernetes-validations:
                - rule: '!has(self.names) || !has(self.selector)'
                  message: names or selector, not both
                - rule: '!has(self.count) || !has(self.percent)'
                  message: count or percent, not both
              variables:
                description: Values by name; `{{ name }}` stands for one of them elsewhere.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              steadyState:
                description: Conditions that the service must meet before the first fault (otherwise none is injected), while
                  the steps run (otherwise the task is aborted), and after them.
                type: array
                maxItems: 32
                items:
                  description: A repeated check of the service. The probe's type determines the fields of `parameters` and
                    `expect`.
                  type: object
                  required:
                  - name
                  - type
                  properties:
                    name:
                      description: Name of the probe, unique in the orchestration.
                      type: string
                      pattern: ^[^/\s]([^/\n]*[^/\s])?$
                      minLength: 1
                      maxLength: 63
                    type:
                      description: Type of the probe, see below.
                      type: string
                      enum:
                      - traffic
                      - http
                      - tcp
                      - prometheus
                      - alert
                      - kubernetes
                      - health
                      - command
                      - process
                      - file
                    parameters:
                      description: Parameters of this type of probe.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    expect:
                      description: The expected result, by type of probe.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    during:
                      description: 'When it must hold: before the first fault, while the steps run (chaos), after them; default
                        all three.'
                      type: array
                      default:
                      - before
                      - chaos
                      - after
                      minItems: 1
                      x-kubernetes-list-type: set
                      items:
                        type: string
                        enum:
                        - before
                        - chaos
                        - after
                    from:
                      description: 'Which nodes run the probe: one (the default; another takes over if it is lost), targets,
                        {names} or {selector}.'
                      x-kubernetes-preserve-unknown-fields: true
                    intervalSeconds:
                      description: How often the probe runs, in seconds, 0.1 to 3600; default 1.
                      type: number
                      default: 1.0
                      minimum: 0.1
                      maximum: 3600
                    timeoutSeconds:
                      description: How long to wait for a response, in seconds, above 0, at most 60; default 1.
                      type: number
                      default: 1.0
                      maximum: 60
                      minimum: 0
                      exclusiveMinimum: true
                    hiccupSeconds:
                      description: How long a burst of failures is tolerated, in seconds, 0 to 600; default 5. With less,
                        a breach is found sooner, and more tasks are aborted although their service is healthy.
                      type: integer
                      default: 5
                      minimum: 0
                      maximum: 600
                    failureThreshold:
                      description: How many bad or missing results in a row end a step early because the service is broken,
                        1 to 100; default 3.
                      type: integer
                      default: 3
                      minimum: 1
                      maximum: 100
                    successThreshold:
                      description: Minimum number of good results in a row for the service to count as healthy, 1 to 100;
                        default 1.
                      type: integer
                      default: 1
                      minimum: 1
                      maximum: 100
              recoverWithinSeconds:
                description: How long after the last fault the service may need until the steady state holds again, in seconds,
                  above 0, at most a day; default 60.
                type: number
                default: 60.0
                maximum: 86400.0
                minimum: 0
                exclusiveMinimum: true
              load:
                description: Requests that a service gets from the acceptance of the task until its end.
                type: array
                maxItems: 10
                items:
                  description: 'Requests that are sent at a constant rate, whether or not the service responds, from the time
                    the task is

                    accepted until it ends.'
                  type: object
                  required:
                  - requestsPerSecond
                  - name
                  properties:
                    url:
                      description: URL of the requests, such as http://shop.example:8080/checkout; redirects are not followed,
                        and a status of 400 or above is a failure. With a ledger also Redis, PostgreSQL or Kafka.
                      type: string
                      maxLength: 1024
                    address:
                      description: 'HOST:PORT in place of a URL: connections are made and closed.'
                      type: string
                    requestsPerSecond:
                      description: Requests per second, in total over all sending nodes, above 0, at most 1000.
                      type: number
                      maximum: 1000.0
                      minimum: 0
                      exclusiveMinimum: true
                    method:
                      description: Method of the requests; default GET.
                      type: string
                      default: GET
                    headers:
                      description: Headers of the requests by name. X-Request-ID is given to each request.
                      type: object
                      maxProperties: 64
                      additionalProperties:
                        type: string
                        maxLength: 1024
                    body:
                      description: Body of the requests, text, or data that is sent as JSON.
                      type: string
                      maxLength: 4096
                    caFile:
                      description: File on the sending node with the trusted certificates (PEM), instead of the system's.
                      type: string
                      maxLength: 1024
                    verify:
                      description: Whether the server's certificate is verified; default true.
                      type: boolean
                      default: true
                    timeoutSeconds:
                      description: Seconds after its scheduled time at which a request without a complete response fails,
                        above 0, at most 60; default 5.
                      type: number
                      default: 5.0
                      maximum: 60.0
                      minimum: 0
                      exclusiveMinimum: true
                    ledger:
                      description: 'Each request writes a numbered record, and after the faults all that were confirmed must
                        be there: `{}`, or {read, ordered, allow, retries, settleSeconds}.'
                      type: object
                      properties:
                        read:
                          description: 'Where the records are read; if omitted, where they are written. Required for HTTP:
                            with `{record}`, the URL is requested for each record, and 404 or 410 means that it is missing;
                            without it, one response lists all records. A response must contain the names of its records.'
                          type: string
                          maxLength: 1024
                        ordered:
                          description: 'For HTTP: the single response lists the records in the order of their writes, so the
                            order can be checked; default false. For other stores the order is always checked.'
                          type: boolean
                          default: false
                        allow:
                          description: 'What does not fail the experiment, and is only counted: lost, doubled, outOfOrder;
                            if omitted, none.'
                          x-kubernetes-preserve-unknown-fields: true
                        retries:
                          description: How often a failed write is sent again, as clients do, 0 to 5; default 0. All tries
                            share timeoutSeconds equally.
                          type: integer
                          default: 0
                          minimum: 0
                          maximum: 5
                        settleSeconds:
                          description: How long after the last fault the records are read, in seconds; default 15. A demoted
                            Redis confirms writes for 11 s, and loses them only then. With `read`, records that are missing
                            get as long again to show.
                          type: number
                          default: 15.0
                          minimum: 0
                          maximum: 86400.0
                    name:
                      description: Name of the load, unique in the orchestration; probes of traffic name it.
                      type: string
                      pattern: ^[^/\s]([^/\n]*[^/\s])?$
                      minLength: 1
                      maxLength: 63
                    from:
                      description: 'Which nodes send it: one (the default; another takes over if it is lost), targets, {names}
                        or {selector}; they share the rate.'
                      x-kubernetes-preserve-unknown-fields: true
              steps:
                description: The steps, which run one after another.
                type: array
                minItems: 1
                maxItems: 200
                items:
                  description: 'A step: faults that are active together for a duration. Its faults determine which parameters
                    are valid.'
                  type: object
                  required:
                  - name
                  properties:
                    name:
                      description: Name of the step, unique in the orchestration.
                      type: string
                      pattern: ^[^/\s]([^/\n]*[^/\s])?$
                      minLength: 1
                      maxLength: 63
                    scenario:
                      description: A fault type, a built-in scenario, or the name of a ChaosScenario.
                      type: string
                      minLength: 1
                    faults:
                      description: 'Instead of scenario: several faults, active together, each {type, parameters}.'
                      type: array
                      minItems: 1
                      maxItems: 16
                      items:
                        description: A fault and its parameters. The fault's type determines which parameters are valid.
                        type: object
                        required:
                        - type
                        properties:
                          type:
                            description: A fault type, see `raftchaos fault types`.
                            type: string
                            minLength: 1
                          parameters:
                            description: Parameters of the fault.
                            type: object
                            maxProperties: 64
                            x-kubernetes-preserve-unknown-fields: true
                    orchestration:
                      description: 'Instead of scenario: the name of another ChaosOrchestration in the same files, all steps
                        of which are done here. It may contain only `steps`, and is not run by itself.'
                      type: string
                      pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                      minLength: 1
                      maxLength: 63
                    durationSeconds:
                      description: How long the faults last, in seconds, above 0, at most a day; default 60. What is done
                        once, such as a kill, is over earlier if its target serves again.
                      type: number
                      default: 60.0
                      maximum: 86400.0
                      minimum: 0
                      exclusiveMinimum: true
                    delayBeforeSeconds:
                      description: How long the step waits before its faults start, in seconds; default 0.
                      type: number
                      default: 0.0
                      minimum: 0
                      maximum: 86400.0
                    continueOnFailure:
                      description: Whether the task continues if this step fails; default false. It may then pass though a
                        node was lost, but not if a fault could not be injected.
                      type: boolean
                      default: false
                    parameters:
                      description: Parameters of the faults; they replace those of the scenario.
                      type: object
                      maxProperties: 64
                      x-kubernetes-preserve-unknown-fields: true
                    retries:
                      description: How many new attempts follow if a fault fails, or if its node is lost and another one can
                        take over (leaderAssigned, peerToPeer), 0 to 10; if omitted, one after a loss, none after a failure.
                        What cannot be reverted is never repeated once it may have happened.
                      type: integer
                      minimum: 0
                      maximum: 10
                    backoffSeconds:
                      description: How long the first new attempt after a failure waits, in seconds; each further one waits
                        twice as long. If omitted, 1.
                      type: number
                      minimum: 0
                      maximum: 86400.0
                    targetPods:
                      description: Which Kubernetes pods; if omitted, those of the document.
                      type: object
                      properties:
                        selector:
                          description: Labels that a pod must have, all of them; if omitted, all pods of `namespace`.
                          type: object
                          maxProperties: 64
                          additionalProperties:
                            type: string
                        namespace:
                          description: Their namespace; if omitted, that of the document, or `default`.
                          type: string
                          pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                          minLength: 1
                          maxLength: 63
                        nodeSelector:
                          description: Labels that their node in Kubernetes must have, all of them, such as topology.kubernetes.io/zone
                            or kubernetes.io/hostname; if omitted, on any node.
                          type: object
                          maxProperties: 64
                          additionalProperties:
                            type: string
                        count:
                          description: How many of these pods; if omitted, one.
                          type: integer
                          minimum: 1
                          maximum: 100
                        percent:
                          description: Percentage of these pods, 1 to 100, rounded up, at least one pod.
                          type: integer
                          minimum: 1
                          maximum: 100
                        container:
                          description: The container in which process faults and resource loads are injected; if omitted,
                            the first.
                          type: string
                          pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                          minLength: 1
                          maxLength: 63
                        port:
                          description: The TCP port that proxy faults affect, such as latency or http_error; if omitted, those
                            that the service or the containers name.
                          type: integer
                          minimum: 1
                          maximum: 65535
                        names:
                          description: 'Instead of `selector`: names of pods, such as database-0 of a StatefulSet; all of
                            them, unless `count` or `percent` says fewer.'
                          type: array
                          minItems: 1
                          maxItems: 100
                          x-kubernetes-list-type: set
                          items:
                            type: string
                            pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?(?:\.[a-z0-9](?:[-a-z0-9]*[a-z0-9])?)*$
                            minLength: 1
                            maxLength: 253
                      x-kubernetes-validations:
                      - rule: '!has(self.count) || !has(self.percent)'
                        message: count or percent, not both
                      - rule: has(self.names) || has(self.__namespace__) || (has(self.selector) && size(self.selector) > 0)
                        message: names, selector or namespace
                      - rule: '!has(self.names) || !has(self.selector) || size(self.selector) == 0'
                        message: names or selector, not both
                    targetServices:
                      description: Kubernetes services whose pods are the targets; if omitted, those of the document.
                      type: array
                      maxItems: 16
                      items:
                        description: The pods behind a Kubernetes service.
                        type: object
                        required:
                        - name
                        properties:
                          selector:
                            description: Labels that a pod must have, in addition to the service's selector.
                            type: object
                            maxProperties: 64
                            additionalProperties:
                              type: string
                          namespace:
                            description: Their namespace; if omitted, that of the document, or `default`.
                            type: string
                            pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                            minLength: 1
                            maxLength: 63
                          nodeSelector:
                            description: Labels that their node in Kubernetes must have, all of them, such as topology.kubernetes.io/zone
                              or kubernetes.io/hostname; if omitted, on any node.
                            type: object
                            maxProperties: 64
                            additionalProperties:
                              type: string
                          count:
                            description: How many of these pods; if omitted, one.
                            type: integer
                            minimum: 1
                            maximum: 100
                          percent:
                            description: Percentage of these pods, 1 to 100, rounded up, at least one pod.
                            type: integer
                            minimum: 1
                            maximum: 100
                          container:
                            description: The container in which process faults and resource loads are injected; if omitted,
                              the first.
                            type: string
                            pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                            minLength: 1
                            maxLength: 63
                          port:
                            description: The TCP port that proxy faults affect, such as latency or http_error; if omitted,
                              those that the service or the containers name.
                            type: integer
                            minimum: 1
                            maximum: 65535
                          name:
                            description: Name of the service.
                            type: string
                            pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                            minLength: 1
                            maxLength: 63
                        x-kubernetes-validations:
                        - rule: '!has(self.count) || !has(self.percent)'
                          message: count or percent, not both
                    search:
                      description: 'Finds the strongest fault that the service survives: {parameter, from, to}. Needs steadyState
                        and the mode parallel.'
                      type: object
                      required:
                      - parameter
                      - from
                      - to
                      properties:
                        parameter:
                          description: Name of the parameter that changes, such as latencyMs.
                          type: string
                          minLength: 1
                        from:
                          description: Its weakest value, above 0.
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                        to:
                          description: Its strongest value, above 0; less than `from` if less is stronger.
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                      x-kubernetes-validations:
                      - rule: self.from != self.to
                        message: from and to that differ
                    ramp:
                      description: 'Repeats the step with growing strength: {parameter, from, to, steps}.'
                      type: object
                      required:
                      - parameter
                      - from
                      - to
                      properties:
                        parameter:
                          description: Name of the parameter that changes, such as latencyMs.
                          type: string
                          minLength: 1
                        from:
                          description: Its weakest value, above 0.
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                        to:
                          description: Its strongest value, above 0; less than `from` if less is stronger.
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                        steps:
                          description: How many values, each stronger than the last by the same factor, 2 to 24; default 5.
                          type: integer
                          default: 5
                          minimum: 2
                          maximum: 24
                      x-kubernetes-validations:
                      - rule: self.from != self.to
                        message: from and to that differ
                    when:
                      description: An expression that is true or false; the step takes place only if it is true.
                      type: string
                      maxLength: 1024
                    waitSeconds:
                      description: How long the step waits for `when` to become true, in seconds, such as for a new leader
                        or a rollout that has begun; default 0.
                      type: number
                      default: 0.0
                      minimum: 0
                      maximum: 86400.0
                    else:
                      description: The step that takes place instead if `when` is false.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-validations:
                  - rule: has(self.scenario) != has(self.faults)
                    message: one of scenario, faults and orchestration
                  - rule: '!has(self.orchestration)'
                    message: 'no orchestration here: `raftchaos run FILE` knows the others of its files'
                  - rule: '!has(self.search) || !has(self.ramp)'
                    message: search or ramp, not both
                  - rule: '!has(self.backoffSeconds) || (has(self.retries) && self.retries > 0)'
                    message: retries with backoffSeconds
                  - rule: '!has(self.__else__) || has(self.when)'
                    message: when with else
                  - rule: '!has(self.targetPods) || !has(self.targetServices)'
                    message: targetPods or targetServices, not both
              explore:
                description: 'Instead of steps: a search for the smallest sets of faults that break the service, {entry, proxies,
                  …}.'
                type: object
                required:
                - entry
                - proxies
                properties:
                  entry:
                    description: The proxy in front of the service. It selects the requests that take part, and sees whether
                      they were served.
                    type: string
                  proxies:
                    description: The proxies in front of what the service depends on; these get the faults.
                    type: array
                    minItems: 1
                    maxItems: 64
                    x-kubernetes-list-type: set
                    items:
                      type: string
                  faults:
                    description: What is tried at each proxy, each {name, type, parameters}; if omitted, `down` (http_error
                      with status 503) and `slow` (latency of 3000 ms).
                    type: array
                    minItems: 1
                    maxItems: 16
                    items:
                      description: A kind of fault that an exploration tries at its proxies.
                      type: object
                      required:
                      - type
                      - name
                      properties:
                        type:
                          description: A fault type, see `raftchaos fault types`.
                          type: string
                          minLength: 1
                        parameters:
                          description: Parameters of the fault.
                          type: object
                          maxProperties: 64
                          x-kubernetes-preserve-unknown-fields: true
                        name:
                          description: What findings call it, such as `down`; unique in the search.
                          type: string
                          pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                          minLength: 1
                          maxLength: 63
                        proxies:
                          description: The proxies of the search at which it is tried; if omitted, all of them.
                          type: array
                          maxItems: 64
                          x-kubernetes-list-type: set
                          items:
                            type: string
                  atOnce:
                    description: How many faults a weak spot may need, 1 to 3; default 2.
                    type: integer
                    default: 2
                    minimum: 1
                    maximum: 3
                  identity:
                    description: 'The header that services copy into their own requests; default baggage. `none`: they pass
                      nothing on, and all requests get one set of faults after another.'
                    type: string
                    default: baggage
                  durationSeconds:
                    description: 'With `identity: none`: how long each set is active, unless the steady state breaks earlier;
                      in seconds, 1 to 3600; if omitted, 20. A quarter of that passes before each.'
                    type: number
                    minimum: 1
                    maximum: 3600
                  everybody:
                    description: Those of `proxies` whose requests carry no such header, such as Redis or SQL. Their faults
                      affect all requests, one set at a time, and reset_peer replaces http_error there.
                    type: array
                    maxItems: 64
                    x-kubernetes-list-type: set
                    items:
                      type: string
                  known:
                    description: Accepted weak spots, each a list of PROXY.FAULT, as `[[payments.down]]`. They are not tried,
                      and do not fail the task.
                    type: array
                    maxItems: 200
                    items:
                      type: array
                      minItems: 1
                      maxItems: 3
                      items:
                        type: string
                        maxLength: 256
                  errorTexts:
                    description: A response of the entry has failed if its beginning, or the address of a redirect, has one
                      of these texts.
                    type: array
                    maxItems: 16
                    items:
                      type: string
                      minLength: 1
                      maxLength: 256
                  lookOnly:
                    description: Whether it only checks, without injecting faults, which proxies the header reaches and which
                      of them one request uses together; default false. Probes, assertions and hooks are left out then.
                    type: boolean
                    default: false
              hooks:
                description: What is done before the first fault and at the end.
                type: array
                maxItems: 10
                items:
                  description: An HTTP request or a command. `parameters` and `expect` are the same as for a probe of that
                    type.
                  type: object
                  required:
                  - name
                  - at
                  - type
                  properties:
                    name:
                      description: Name of the hook, unique in the orchestration.
                      type: string
                      pattern: ^[^/\s]([^/\n]*[^/\s])?$
                      minLength: 1
                      maxLength: 63
                    at:
                      description: 'When: start (before the first fault, which waits for it), end (after the last one is reverted
                        and the service was watched), or both.'
                      type: array
                      minItems: 1
                      x-kubernetes-list-type: set
                      items:
                        type: string
                        enum:
                        - start
                        - end
                    type:
                      description: What is done, see [probes.md](probes.md).
                      type: string
                      enum:
                      - http
                      - command
                    parameters:
                      description: As those of a probe of this type.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    expect:
                      description: What counts as success, as in a probe.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    timeoutSeconds:
                      description: How long one attempt may take, in seconds, above 0, at most 60; default 10.
                      type: number
                      default: 10.0
                      maximum: 60
                      minimum: 0
                      exclusiveMinimum: true
              assertions:
                description: What else must be true for the task to pass, decided at its end on all that was recorded.
                type: array
                maxItems: 32
                items:
                  description: A condition on a probe, on a proxy, or on all recorded metrics.
                  type: object
                  properties:
                    probe:
                      description: Name of the probe of the steady state that it is about.
                      type: string
                      pattern: ^[^/\s]([^/\n]*[^/\s])?$
                      minLength: 1
                      maxLength: 63
                    proxy:
                      description: Name of the proxy that it is about, on all nodes together.
                      type: string
                    holdsForShare:
                      description: 'For a probe: at least this share of its results is as expected (for traffic: of the requests),
                        above 0, at most 1, such as 0.99. A missing result counts as unexpected.'
                      type: number
                      maximum: 1
                      minimum: 0
                      exclusiveMinimum: true
                    detectsWithinSeconds:
                      description: 'For a probe: its first unexpected result comes within this many seconds of the first fault.
                        With an `alert`: your monitoring notices.'
                      type: number
                      maximum: 86400.0
                      minimum: 0
                      exclusiveMinimum: true
                    recoversWithinSeconds:
                      description: 'For a probe: it holds again within this many seconds after the last fault was reverted.'
                      type: number
                      maximum: 86400.0
                      minimum: 0
                      exclusiveMinimum: true
                    retryAmplificationBelow:
                      description: 'For a proxy: while faults are active, the request rate grows by less than this factor,
                        1 to 1000.'
                      type: number
                      minimum: 1
                      maximum: 1000
                    breakerOpensWithinSeconds:
                      description: 'For a proxy: requests to it stop within this many seconds of the first fault, while it
                        is active.'
                      type: number
                      maximum: 86400.0
                      minimum: 0
                      exclusiveMinimum: true
                    unexpectedAnomaliesAtMost:
                      description: The peers find at most this many anomalies that the faults on their own node do not explain,
                        0 to 1000. The task waits for their analysis, up to 80 s after the last fault.
                      type: integer
                      minimum: 0
                      maximum: 1000
              safety:
                description: Safety limits.
                type: object
                properties:
                  maxNodes:
                    description: How many nodes may have faults at the same time.
                    type: integer
                    minimum: 1
                    maximum: 500
                  maxPercent:
                    description: Percentage of the active nodes that may have faults at the same time, 1 to 100, rounded down,
                      at least one node.
                    type: integer
                    minimum: 1
                    maximum: 100
                  maxPods:
                    description: How many pods of Kubernetes may have faults at the same time.
                    type: integer
                    minimum: 1
                    maximum: 100
                  abortOnHealthBelow:
                    description: 'Short for a probe of the steady state: the health of each target is at least this, above
                      0 and at most 100, before the first fault and until the last one is reverted. Three readings of 5 s
                      in a row that are lower or unknown are a breach.'
                    type: number
                    maximum: 100
                    minimum: 0
                    exclusiveMinimum: true
                  customersPercent:
                    description: 'For a search (`explore`): the percentage of the requests at its entry that may take part,
                      above 0, at most 100; if omitted, 5, with a `load` 100.'
                    type: number
                    maximum: 100
                    minimum: 0
                    exclusiveMinimum: true
                  failedRequestsAtMost:
                    description: 'For a search: it ends when its faults have made this many requests fail; if omitted, 2000.'
                    type: integer
                    minimum: 1
                    maximum: 1000000000
                  deadlineSeconds:
                    description: A task that takes longer is ended and its faults are reverted; in seconds, at most a week,
                      default 3600. For a search that is a normal end, after a day at most.
                    type: number
                    default: 3600.0
                    maximum: 604800.0
                    minimum: 0
                    exclusiveMinimum: true
                  requireApproval:
                    description: Whether it waits until someone other than its submitter has approved it (`raftchaos task
                      approve`); default false.
                    type: boolean
                    default: false
                  disarm:
                    description: 'Safety nets to switch off: selfHarm (refuses faults that would cut a peer off from its own
                      cluster or from loopback, those that name neither a host nor a port, and those that fill the file system
                      of /, of the peer''s data or of its logs); kubeletProbes (keeps the faults of proxies off the kubelet''s
                      probes, so that pods stay in their service).'
                    type: array
                    x-kubernetes-list-type: set
                    items:
                      type: string
                      enum:
                      - selfHarm
                      - kubeletProbes
              schedule:
                description: 'When the cluster runs it by itself: a cron line, or {cron, at, meanSecondsBetween, …}.'
                x-kubernetes-preserve-unknown-fields: true
              concurrencyPolicy:
                description: 'If it is due while its last task is unfinished: Forbid (the default) leaves it out, Allow starts
                  one more, Replace cancels the old one first.'
                type: string
                enum:
                - Forbid
                - Allow
                - Replace
                default: Forbid
              maxIterations:
                description: How often the steps are run through, 1 to 1000; default 1. The first iteration with a failure
                  is the last one.
                type: integer
                default: 1
                minimum: 1
                maximum: 1000
              rollout:
                description: Runs through the steps on a few targets first, then on more of them, as long as the steady state
                  holds. Needs steadyState and the mode parallel.
                type: object
                required:
                - stages
                properties:
                  stages:
                    description: 'How many targets each stage has, growing: numbers, or percentages such as 10%, rounded up.
                      The targets of a stage are among those of the next one; a stage that adds none is left out.'
                    type: array
                    minItems: 1
                    maxItems: 20
                    items:
                      description: A number of nodes, or a percentage of the targets such as 10%.
                      x-kubernetes-preserve-unknown-fields: true
                  holdSeconds:
                    description: How long the steady state must continue to hold after the last fault of a stage before the
                      next one begins, in seconds; default 60.
                    type: number
                    default: 60.0
                    minimum: 0
                    maximum: 86400.0
                  groupBy:
                    description: 'A label that all targets have, such as zone: those of one group join before those of the
                      next.'
                    type: string
              retarget:
                description: 'What happens if a process or a pod ends while a fault affects it: never (the default): the fault
                  ends with it; replacements: what takes its place gets the fault for the rest of the time, at most 5 times
                  on each node. Not in the mode peerToPeer, where any node may take the rest.'
                type: string
                enum:
                - never
                - replacements
                default: never
              seed:
                description: 'Seed of every random choice; default: a hash of the document''s name.'
                type: integer
                minimum: 0
                maximum: 9007199254740991
              stepsInParallel:
                description: Whether the steps run side by side instead of one after another; default false. Those that do
                  the same to one target still wait for each other.
                type: boolean
                default: false
              enableReporting:
                description: Whether nodes keep their measurements for the report; default true.
                type: boolean
                default: true
              targetPods:
                description: 'Instead of nodes: which pods of Kubernetes. A step may name its own.'
                type: object
                properties:
                  selector:
                    description: Labels that a pod must have, all of them; if omitted, all pods of `namespace`.
                    type: object
                    maxProperties: 64
                    additionalProperties:
                      type: string
                  namespace:
                    description: Their namespace; if omitted, that of the document, or `default`.
                    type: string
                    pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                    minLength: 1
                    maxLength: 63
                  nodeSelector:
                    description: Labels that their node in Kubernetes must have, all of them, such as topology.kubernetes.io/zone
                      or kubernetes.io/hostname; if omitted, on any node.
                    type: object
                    maxProperties: 64
                    additionalProperties:
                      type: string
                  count:
                    description: How many of these pods; if omitted, one.
                    type: integer
                    minimum: 1
                    maximum: 100
                  percent:
                    description: Percentage of these pods, 1 to 100, rounded up, at least one pod.
                    type: integer
                    minimum: 1
                    maximum: 100
                  container:
                    description: The container in which process faults and resource loads are injected; if omitted, the first.
                    type: string
                    pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                    minLength: 1
                    maxLength: 63
                  port:
                    description: The TCP port that proxy faults affect, such as latency or http_error; if omitted, those that
                      the service or the containers name.
                    type: integer
                    minimum: 1
                    maximum: 65535
                  names:
                    description: 'Instead of `selector`: names of pods, such as database-0 of a StatefulSet; all of them,
                      unless `count` or `percent` says fewer.'
                    type: array
                    minItems: 1
                    maxItems: 100
                    x-kubernetes-list-type: set
                    items:
                      type: string
                      pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?(?:\.[a-z0-9](?:[-a-z0-9]*[a-z0-9])?)*$
                      minLength: 1
                      maxLength: 253
                x-kubernetes-validations:
                - rule: '!has(self.count) || !has(self.percent)'
                  message: count or percent, not both
                - rule: has(self.names) || has(self.__namespace__) || (has(self.selector) && size(self.selector) > 0)
                  message: names, selector or namespace
                - rule: '!has(self.names) || !has(self.selector) || size(self.selector) == 0'
                  message: names or selector, not both
              targetServices:
                description: 'Instead of nodes: Kubernetes services whose pods are the targets. A step may name its own.'
                type: array
                maxItems: 16
                items:
                  description: The pods behind a Kubernetes service.
                  type: object
                  required:
                  - name
                  properties:
                    selector:
                      description: Labels that a pod must have, in addition to the service's selector.
                      type: object
                      maxProperties: 64
                      additionalProperties:
                        type: string
                    namespace:
                      description: Their namespace; if omitted, that of the document, or `default`.
                      type: string
                      pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                      minLength: 1
                      maxLength: 63
                    nodeSelector:
                      description: Labels that their node in Kubernetes must have, all of them, such as topology.kubernetes.io/zone
                        or kubernetes.io/hostname; if omitted, on any node.
                      type: object
                      maxProperties: 64
                      additionalProperties:
                        type: string
                    count:
                      description: How many of these pods; if omitted, one.
                      type: integer
                      minimum: 1
                      maximum: 100
                    percent:
                      description: Percentage of these pods, 1 to 100, rounded up, at least one pod.
                      type: integer
                      minimum: 1
                      maximum: 100
                    container:
                      description: The container in which process faults and resource loads are injected; if omitted, the
                        first.
                      type: string
                      pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                      minLength: 1
                      maxLength: 63
                    port:
                      description: The TCP port that proxy faults affect, such as latency or http_error; if omitted, those
                        that the service or the containers name.
                      type: integer
                      minimum: 1
                      maximum: 65535
                    name:
                      description: Name of the service.
                      type: string
                      pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                      minLength: 1
                      maxLength: 63
                  x-kubernetes-validations:
                  - rule: '!has(self.count) || !has(self.percent)'
                    message: count or percent, not both
            x-kubernetes-validations:
            - rule: has(self.steps) != has(self.explore)
              message: either steps or explore
            - rule: '!has(self.targetPods) || !has(self.targetServices)'
              message: targetPods or targetServices, not both
          status:
            description: The state of the experiment, mirrored from its task in the raftchaos cluster.
            type: object
            properties:
              phase:
                description: The status of its task; or Waiting for the cluster, Submitting, NotStarted (a copy of one that
                  ran, or too old), Refused by the cluster, Lost (the cluster does not know its task any more), Scheduled.
                type: string
                enum:
                - Waiting
                - Submitting
                - NotStarted
                - Refused
                - Lost
                - Scheduled
                - AwaitingApproval
                - Pending
                - Running
                - Paused
                - Reverting
                - Recovering
                - Completed
                - Failed
                - Aborted
                - Cancelled
                - Halted
                - RevertFailed
              message:
                description: Why, in a sentence.
                type: string
              verdict:
                description: What it proved about the service; of a schedule, what its last task did.
                type: string
                enum:
                - passed
                - failed
                - inconclusive
                - observed
              taskId:
                description: 'Its task in the cluster: `raftchaos task show TASK`; of a schedule, the last that has ended.'
                type: string
              observedGeneration:
                description: The generation of the spec that was started.
                type: integer
              currentStep:
                description: The step that runs, from 1.
                type: integer
              totalSteps:
                description: How many steps there are.
                type: integer
              progress:
                description: How much of it is over, in percent.
                type: integer
                minimum: 0
                maximum: 100
              startTime:
                description: When it began.
                type: string
                format: date-time
              endTime:
                description: When it ended.
                type: string
                format: date-time
              failedSteps:
                description: Names of the steps that failed.
                type: array
                items:
                  type: string
              affectedPods:
                description: Its pods, as NAMESPACE/NAME.
                type: array
                items:
                  type: string
              conditions:
                description: For `kubectl wait`.
                type: array
                items:
                  description: One aspect of the state of the experiment, as a Kubernetes condition.
                  type: object
                  required:
                  - type
                  - status
                  - reason
                  - lastTransitionTime
                  properties:
                    type:
                      description: 'Valid: the cluster has accepted it. Progressing: it has not ended. Reverted: none of its
                        faults is active any more. Complete: nothing more comes of it, whatever its verdict, also if it was
                        refused.'
                      type: string
                      enum:
                      - Valid
                      - Progressing
                      - Reverted
                      - Complete
                    status:
                      description: Whether it is so.
                      type: string
                      enum:
                      - 'True'
                      - 'False'
                    reason:
                      description: The phase that made it so.
                      type: string
                    lastTransitionTime:
                      description: Since when it is so.
                      type: string
                      format: date-time
        x-kubernetes-validations:
        - rule: size(self.metadata.name) <= 63 && self.metadata.name.matches('^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$')
          message: a name of at most 63 lower-case letters, digits and inner hyphens
        - rule: '!has(oldSelf.status) || !has(oldSelf.status.taskId) || self.spec == oldSelf.spec || (has(oldSelf.status.phase)
            && oldSelf.status.phase == ''Scheduled'')'
          message: it was started, so it cannot be changed; `kubectl replace --force -f FILE` ends it and runs FILE anew
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Phase
      type: string
      jsonPath: .status.phase
      priority: 0
    - name: Step
      type: integer
      jsonPath: .status.currentStep
      priority: 0
    - name: Of
      type: integer
      jsonPath: .status.totalSteps
      priority: 0
    - name: '%'
      type: integer
      jsonPath: .status.progress
      priority: 0
    - name: Verdict
      type: string
      jsonPath: .status.verdict
      priority: 0
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
      priority: 0
    - name: Task
      type: string
      jsonPath: .status.taskId
      priority: 1
    - name: Why
      type: string
      jsonPath: .status.message
      priority: 1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: chaosscenarios.raftchaos.io
spec:
  group: raftchaos.io
  scope: Namespaced
  names:
    kind: ChaosScenario
    listKind: ChaosScenarioList
    plural: chaosscenarios
    singular: chaosscenario
    categories:
    - raftchaos
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        description: A named group of faults with default parameters, which the steps of experiments can refer to. The same
          document as in the files of `raftchaos run`.
        required:
        - spec
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: Faults that are injected together.
            type: object
            required:
            - faults
            properties:
              description:
                description: What the scenario simulates, for people.
                type: string
                default: ''
                maxLength: 4096
              faults:
                description: The faults, each {type, parameters}.
                type: array
                minItems: 1
                maxItems: 16
                items:
                  description: A fault and its parameters. The fault's type determines which parameters are valid.
                  type: object
                  required:
                  - type
                  properties:
                    type:
                      description: A fault type, see `raftchaos fault types`.
                      type: string
                      minLength: 1
                    parameters:
                      description: Parameters of the fault.
                      type: object
                      maxProperties: 64
                      x-kubernetes-preserve-unknown-fields: true
        x-kubernetes-validations:
        - rule: size(self.metadata.name) <= 63 && self.metadata.name.matches('^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$')
          message: a name of at most 63 lower-case letters, digits and inner hyphens
