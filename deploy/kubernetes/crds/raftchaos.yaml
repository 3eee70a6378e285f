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
        description: 'An experiment: steps that inject faults, and the nodes or pods that they target. This is the same document
          that `raftchaos run` reads from a file.'
        required:
        - spec
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
            properties:
              name:
                type: string
          spec:
            description: The faults, their targets, and the safety limits.
            type: object
            required:
            - steps
            properties:
              description:
                description: Free text that states the question that the experiment answers.
                type: string
                default: ''
                maxLength: 4096
              environment:
                description: The environment that the experiment is meant for, such as prod. Nodes whose peers were started
                  with `--environment` accept only experiments with the same value.
                type: string
                pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                minLength: 1
                maxLength: 63
              coordinationMode:
                description: 'How steps are distributed among the targets. parallel: all targets run a step together; sequential:
                  one target after another runs all steps; leaderAssigned: each step is assigned to the least loaded target;
                  peerToPeer: targets claim steps themselves.'
                type: string
                enum:
                - parallel
                - sequential
                - leaderAssigned
                - peerToPeer
                default: parallel
              targetNodes:
                description: 'The nodes to target; default: all active nodes. In a Kubernetes resource, traffic faults without
                  any target act on the pods of its namespace that allow faults, and other faults need a target.'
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
                    description: Selects the nodes that have all of these labels.
                    type: object
                    maxProperties: 64
                    additionalProperties:
                      type: string
                  count:
                    description: Number of matching nodes to target. In peerToPeer mode, the number of nodes that run each
                      step.
                    type: integer
                    minimum: 1
                    maximum: 500
                  percent:
                    description: Percentage of the matching nodes to target, 1 to 100, rounded up to at least one node.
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
                description: Named values that other fields can refer to as `{{ name }}`.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              application:
                description: File with the Application whose requests the probes and loads send, relative to this file. Without
                  steadyState, every request is probed. Only the command line reads such files.
                type: string
              steadyState:
                description: Conditions that the service must meet before the first fault (otherwise no fault is injected),
                  while the steps run (otherwise the task is aborted), and after the steps.
                type: array
                maxItems: 32
                items:
                  description: A repeated check of the service. The probe's type determines the fields of `parameters` and
                    `expect`.
                  type: object
                  properties:
                    name:
                      description: Name of the probe, unique within the experiment.
                      type: string
                      pattern: ^[^/\s]([^/\n]*[^/\s])?$
                      minLength: 1
                      maxLength: 63
                    type:
                      description: Type of the probe, see below.
                      type: string
                      enum:
                      - service
                      - traffic
                      - http
                      - tcp
                      - grpc
                      - prometheus
                      - alert
                      - kubernetes
                      - health
                      - command
                      - process
                      - file
                    request:
                      description: Name of a request of the experiment's `application`, or "*" for one probe of each request.
                        It supplies the name, the type, and defaults for parameters and expect. A null in expect removes such
                        a default.
                      type: string
                    objective:
                      description: Name of an objective of the cluster, all of whose series must stay within its limits. It
                        supplies the name, the type prometheus, the parameters and the limits.
                      type: string
                      pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                      minLength: 1
                      maxLength: 63
                    parameters:
                      description: Parameters of this type of probe.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    expect:
                      description: The expected result. Its fields depend on the type of the probe.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    during:
                      description: 'When the probe must pass: before (before the first fault), chaos (while the steps run),
                        after (after the steps); default all three.'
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
                      description: 'The nodes that run the probe: one (the default; another node takes over if that one is
                        lost), targets, {names} or {selector}. For a `service` probe, the default is targets. An `http` or
                        `tcp` probe of a loopback address runs where the `service` probe does, or else on the targets.'
                      x-kubernetes-preserve-unknown-fields: true
                    intervalSeconds:
                      description: How often the probe runs, in seconds, 0.1 to 3600. If omitted, it runs once a second, and
                        an `http` probe that only reads runs up to five times a second while it sees or expects scattered
                        errors.
                      type: number
                      minimum: 0.1
                      maximum: 3600
                    timeoutSeconds:
                      description: How long to wait for a response, in seconds, above 0, at most 60; default 1. With `baseline`,
                        the limit is twice the response time before the first fault, plus one second.
                      x-kubernetes-preserve-unknown-fields: true
                    maxOutageSeconds:
                      description: Longest burst of failures that is tolerated, in seconds, 0 to 600; default 5. A lower value
                        detects an unhealthy service sooner, but aborts more tasks whose service is healthy.
                      type: integer
                      default: 5
                      minimum: 0
                      maximum: 600
                    failureThreshold:
                      description: Number of consecutive bad or missing results after which a step ends early because the
                        service is broken, 1 to 100; default 3.
                      type: integer
                      default: 3
                      minimum: 1
                      maximum: 100
                    successThreshold:
                      description: Number of consecutive good results that are required for the service to count as healthy,
                        1 to 100; default 1.
                      type: integer
                      default: 1
                      minimum: 1
                      maximum: 100
                  x-kubernetes-validations:
                  - rule: has(self.objective) || (has(self.name) && has(self.type))
                    message: name and type, or objective
              recoveryTimeoutSeconds:
                description: Time that the service has to return to its steady state after the last fault, in seconds, above
                  0, at most a day; if omitted, 60, or 90 with a `service` probe.
                type: number
                maximum: 86400.0
                minimum: 0
                exclusiveMinimum: true
              load:
                description: Requests that raftchaos sends to a service from the time the task is accepted until it ends.
                type: array
                maxItems: 10
                items:
                  description: 'Requests that are sent at a constant rate, whether or not the service responds.


                    They are sent from the time the task is accepted until it ends.'
                  type: object
                  required:
                  - requestsPerSecond
                  - name
                  properties:
                    url:
                      description: URL of the requests, such as http://shop.example:8080/checkout; HTTP redirects are not
                        followed.
                      type: string
                      maxLength: 1024
                    address:
                      description: HOST:PORT to use instead of a URL; each request only opens and closes a connection.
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
                      description: 'Headers of the requests by name. A value may be `{valueFrom: NAME}`, which refers to a
                        secret on the sending node. Each request also gets an X-Request-ID.'
                      type: object
                      maxProperties: 64
                      additionalProperties:
                        x-kubernetes-preserve-unknown-fields: true
                    body:
                      description: 'Body of the requests: text, or data that is sent as JSON. Any value in the data may be
                        `{valueFrom: NAME}`.'
                      type: string
                      maxLength: 4096
                    form:
                      description: 'Fields of an HTML form, which are sent URL-encoded instead of `body`. A value may be `{valueFrom:
                        NAME}`.'
                      type: object
                      maxProperties: 64
                      additionalProperties:
                        x-kubernetes-preserve-unknown-fields: true
                    login:
                      description: Requests that log in. They run first, and again after the service has rejected the session.
                        Their cookies and captured values are available to all other requests.
                      type: array
                      minItems: 1
                      maxItems: 16
                      items:
                        description: A request of a sequence or login. `${NAME}` in its path, headers, form or body inserts
                          a captured value.
                        type: object
                        required:
                        - path
                        properties:
                          path:
                            description: Path and query on the host of `url`, such as /api/cart. It may also be just `${NAME}`,
                              to request a captured link such as a Location header.
                            type: string
                            maxLength: 1024
                          method:
                            description: Method of the request; default GET.
                            type: string
                            default: GET
                          headers:
                            description: 'Headers in addition to those of all requests. A value may be `{valueFrom: NAME}`.'
                            type: object
                            maxProperties: 64
                            additionalProperties:
                              x-kubernetes-preserve-unknown-fields: true
                          form:
                            description: 'Fields of an HTML form, which are sent URL-encoded instead of `body`. A value may
                              be `{valueFrom: NAME}`.'
                            type: object
                            maxProperties: 64
                            additionalProperties:
                              x-kubernetes-preserve-unknown-fields: true
                          body:
                            description: 'Body of the request: text, or data that is sent as JSON. Any value in the data may
                              be `{valueFrom: NAME}`.'
                            type: string
                            maxLength: 4096
                          capture:
                            description: 'Values to take from the response, by name: {header}, {jsonPath}, {formField}, {cookie}
                              or {regex}. The request fails if one is missing. Captured values are treated as secrets.'
                            type: object
                            maxProperties: 8
                            additionalProperties:
                              description: The place in a response from which a value is taken. Set one field, or `header`
                                and `regex`.
                              type: object
                              properties:
                                header:
                                  description: Name of a response header.
                                  type: string
                                jsonPath:
                                  description: JSONPath (RFC 9535) of a string or number in the body.
                                  type: string
                                  minLength: 1
                                  maxLength: 1024
                                formField:
                                  description: Name of an `input` or `meta` element in the HTML of the body.
                                  type: string
                                  minLength: 1
                                  maxLength: 1024
                                cookie:
                                  description: Name of a cookie that this response or an earlier one has set.
                                  type: string
                                regex:
                                  description: Regular expression (RE2) for the body or `header`. The value is its first group,
                                    or else the whole match.
                                  type: string
                                  minLength: 1
                                  maxLength: 1024
                          expect:
                            description: 'The expected response: {status, maxLatencyMs, headers, body}.'
                            type: object
                            properties:
                              status:
                                description: Expected status code, such as 200 or 2xx, or a list.
                                x-kubernetes-preserve-unknown-fields: true
                              maxLatencyMs:
                                description: Time limit for receiving the whole response, in milliseconds.
                                type: number
                                maximum: 600000.0
                                minimum: 0
                                exclusiveMinimum: true
                              headers:
                                description: Expected response headers, each with its value or a list of allowed values; *
                                  matches any characters.
                                type: object
                                maxProperties: 64
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                              body:
                                description: 'Expected content of the body: {contains, matches, jsonPath, equals}. Only the
                                  first MiB is read.'
                                type: object
                                properties:
                                  contains:
                                    description: A string that the text must contain.
                                    type: string
                                    minLength: 1
                                    maxLength: 1024
                                  matches:
                                    description: Regular expression (RE2) that must match somewhere in the text. Prefix it
                                      with (?i) to ignore case.
                                    type: string
                                    minLength: 1
                                    maxLength: 1024
                                  jsonPath:
                                    description: JSONPath (RFC 9535) that must select a value, such as $.status. If `equals`
                                      is set, the value must equal it.
                                    type: string
                                    minLength: 1
                                    maxLength: 1024
                                  equals:
                                    description: 'Expected value at jsonPath: a string, a number, true or false.'
                                    x-kubernetes-preserve-unknown-fields: true
                                  complete:
                                    description: Whether the baseline must show that no part of a response is missing; default
                                      false. It can if the responses before the first fault were streams with a final event,
                                      or always the same plain text. Otherwise the verdict is inconclusive.
                                    type: boolean
                                    default: false
                    sequence:
                      description: Requests that are sent one after the other, with cookies, instead of a single request.
                        `url` is then only the scheme, host and port.
                      type: array
                      minItems: 1
                      maxItems: 16
                      items:
                        description: A request of a sequence or login. `${NAME}` in its path, headers, form or body inserts
                          a captured value.
                        type: object
                        required:
                        - path
                        properties:
                          path:
                            description: Path and query on the host of `url`, such as /api/cart. It may also be just `${NAME}`,
                              to request a captured link such as a Location header.
                            type: string
                            maxLength: 1024
                          method:
                            description: Method of the request; default GET.
                            type: string
                            default: GET
                          headers:
                            description: 'Headers in addition to those of all requests. A value may be `{valueFrom: NAME}`.'
                            type: object
                            maxProperties: 64
                            additionalProperties:
                              x-kubernetes-preserve-unknown-fields: true
                          form:
                            description: 'Fields of an HTML form, which are sent URL-encoded instead of `body`. A value may
                              be `{valueFrom: NAME}`.'
                            type: object
                            maxProperties: 64
                            additionalProperties:
                              x-kubernetes-preserve-unknown-fields: true
                          body:
                            description: 'Body of the request: text, or data that is sent as JSON. Any value in the data may
                              be `{valueFrom: NAME}`.'
                            type: string
                            maxLength: 4096
                          capture:
                            description: 'Values to take from the response, by name: {header}, {jsonPath}, {formField}, {cookie}
                              or {regex}. The request fails if one is missing. Captured values are treated as secrets.'
                            type: object
                            maxProperties: 8
                            additionalProperties:
                              description: The place in a response from which a value is taken. Set one field, or `header`
                                and `regex`.
                              type: object
                              properties:
                                header:
                                  description: Name of a response header.
                                  type: string
                                jsonPath:
                                  description: JSONPath (RFC 9535) of a string or number in the body.
                                  type: string
                                  minLength: 1
                                  maxLength: 1024
                                formField:
                                  description: Name of an `input` or `meta` element in the HTML of the body.
                                  type: string
                                  minLength: 1
                                  maxLength: 1024
                                cookie:
                                  description: Name of a cookie that this response or an earlier one has set.
                                  type: string
                                regex:
                                  description: Regular expression (RE2) for the body or `header`. The value is its first group,
                                    or else the whole match.
                                  type: string
                                  minLength: 1
                                  maxLength: 1024
                          expect:
                            description: 'The expected response: {status, maxLatencyMs, headers, body}.'
                            type: object
                            properties:
                              status:
                                description: Expected status code, such as 200 or 2xx, or a list.
                                x-kubernetes-preserve-unknown-fields: true
                              maxLatencyMs:
                                description: Time limit for receiving the whole response, in milliseconds.
                                type: number
                                maximum: 600000.0
                                minimum: 0
                                exclusiveMinimum: true
                              headers:
                                description: Expected response headers, each with its value or a list of allowed values; *
                                  matches any characters.
                                type: object
                                maxProperties: 64
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                              body:
                                description: 'Expected content of the body: {contains, matches, jsonPath, equals}. Only the
                                  first MiB is read.'
                                type: object
                                properties:
                                  contains:
                                    description: A string that the text must contain.
                                    type: string
                                    minLength: 1
                                    maxLength: 1024
                                  matches:
                                    description: Regular expression (RE2) that must match somewhere in the text. Prefix it
                                      with (?i) to ignore case.
                                    type: string
                                    minLength: 1
                                    maxLength: 1024
                                  jsonPath:
                                    description: JSONPath (RFC 9535) that must select a value, such as $.status. If `equals`
                                      is set, the value must equal it.
                                    type: string
                                    minLength: 1
                                    maxLength: 1024
                                  equals:
                                    description: 'Expected value at jsonPath: a string, a number, true or false.'
                                    x-kubernetes-preserve-unknown-fields: true
                                  complete:
                                    description: Whether the baseline must show that no part of a response is missing; default
                                      false. It can if the responses before the first fault were streams with a final event,
                                      or always the same plain text. Otherwise the verdict is inconclusive.
                                    type: boolean
                                    default: false
                    sessionSeconds:
                      description: Time for which a login must stay valid, in seconds. The login is repeated shortly before
                        this time is over and never earlier, so a session that the service loses keeps failing. If omitted,
                        a rejected request causes a new login.
                      type: number
                      minimum: 1
                      maximum: 86400.0
                    expect:
                      description: 'The expected response, as in an `http` probe: {status, maxLatencyMs, headers, body}. In
                        all other respects, a response must resemble those before the first fault. With `audit`, such a response
                        confirms a write.'
                      type: object
                      properties:
                        status:
                          description: Expected status code, such as 200 or 2xx, or a list.
                          x-kubernetes-preserve-unknown-fields: true
                        maxLatencyMs:
                          description: Time limit for receiving the whole response, in milliseconds.
                          type: number
                          maximum: 600000.0
                          minimum: 0
                          exclusiveMinimum: true
                        headers:
                          description: Expected response headers, each with its value or a list of allowed values; * matches
                            any characters.
                          type: object
                          maxProperties: 64
                          additionalProperties:
                            x-kubernetes-preserve-unknown-fields: true
                        body:
                          description: 'Expected content of the body: {contains, matches, jsonPath, equals}. Only the first
                            MiB is read.'
                          type: object
                          properties:
                            contains:
                              description: A string that the text must contain.
                              type: string
                              minLength: 1
                              maxLength: 1024
                            matches:
                              description: Regular expression (RE2) that must match somewhere in the text. Prefix it with
                                (?i) to ignore case.
                              type: string
                              minLength: 1
                              maxLength: 1024
                            jsonPath:
                              description: JSONPath (RFC 9535) that must select a value, such as $.status. If `equals` is
                                set, the value must equal it.
                              type: string
                              minLength: 1
                              maxLength: 1024
                            equals:
                              description: 'Expected value at jsonPath: a string, a number, true or false.'
                              x-kubernetes-preserve-unknown-fields: true
                            complete:
                              description: Whether the baseline must show that no part of a response is missing; default false.
                                It can if the responses before the first fault were streams with a final event, or always
                                the same plain text. Otherwise the verdict is inconclusive.
                              type: boolean
                              default: false
                    caFile:
                      description: File on the sending node with the trusted certificates (PEM), instead of the system's.
                      type: string
                      maxLength: 1024
                    verify:
                      description: Whether the server's certificate is verified; default true.
                      type: boolean
                      default: true
                    timeoutSeconds:
                      description: Request timeout in seconds, from the scheduled send time to the complete response; above
                        0, at most 60; default 5.
                      type: number
                      default: 5.0
                      maximum: 60.0
                      minimum: 0
                      exclusiveMinimum: true
                    audit:
                      description: 'Write audit: each request writes a numbered record, and every confirmed record must still
                        exist after the faults. Requires `read`, and may set any of {ordered, allow, retries, settleSeconds}.'
                      type: object
                      required:
                      - read
                      properties:
                        read:
                          description: URL from which the records are read back. If the URL contains `{record}`, it is requested
                            for each record, and `missingStatus` means that the record is missing. Otherwise, a single response
                            must list all records. A response must contain the names of its records.
                          type: string
                          maxLength: 1024
                        beforeRead:
                          description: Requests that precede each request to `read`, as in a `sequence`. `read` may contain
                            values that they capture.
                          type: array
                          minItems: 1
                          maxItems: 16
                          items:
                            description: A request of a sequence or login. `${NAME}` in its path, headers, form or body inserts
                              a captured value.
                            type: object
                            required:
                            - path
                            properties:
                              path:
                                description: Path and query on the host of `url`, such as /api/cart. It may also be just `${NAME}`,
                                  to request a captured link such as a Location header.
                                type: string
                                maxLength: 1024
                              method:
                                description: Method of the request; default GET.
                                type: string
                                default: GET
                              headers:
                                description: 'Headers in addition to those of all requests. A value may be `{valueFrom: NAME}`.'
                                type: object
                                maxProperties: 64
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                              form:
                                description: 'Fields of an HTML form, which are sent URL-encoded instead of `body`. A value
                                  may be `{valueFrom: NAME}`.'
                                type: object
                                maxProperties: 64
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                              body:
                                description: 'Body of the request: text, or data that is sent as JSON. Any value in the data
                                  may be `{valueFrom: NAME}`.'
                                type: string
                                maxLength: 4096
                              capture:
                                description: 'Values to take from the response, by name: {header}, {jsonPath}, {formField},
                                  {cookie} or {regex}. The request fails if one is missing. Captured values are treated as
                                  secrets.'
                                type: object
                                maxProperties: 8
                                additionalProperties:
                                  description: The place in a response from which a value is taken. Set one field, or `header`
                                    and `regex`.
                                  type: object
                                  properties:
                                    header:
                                      description: Name of a response header.
                                      type: string
                                    jsonPath:
                                      description: JSONPath (RFC 9535) of a string or number in the body.
                                      type: string
                                      minLength: 1
                                      maxLength: 1024
                                    formField:
                                      description: Name of an `input` or `meta` element in the HTML of the body.
                                      type: string
                                      minLength: 1
                                      maxLength: 1024
                                    cookie:
                                      description: Name of a cookie that this response or an earlier one has set.
                                      type: string
                                    regex:
                                      description: Regular expression (RE2) for the body or `header`. The value is its first
                                        group, or else the whole match.
                                      type: string
                                      minLength: 1
                                      maxLength: 1024
                              expect:
                                description: 'The expected response: {status, maxLatencyMs, headers, body}.'
                                type: object
                                properties:
                                  status:
                                    description: Expected status code, such as 200 or 2xx, or a list.
                                    x-kubernetes-preserve-unknown-fields: true
                                  maxLatencyMs:
                                    description: Time limit for receiving the whole response, in milliseconds.
                                    type: number
                                    maximum: 600000.0
                                    minimum: 0
                                    exclusiveMinimum: true
                                  headers:
                                    description: Expected response headers, each with its value or a list of allowed values;
                                      * matches any characters.
                                    type: object
                                    maxProperties: 64
                                    additionalProperties:
                                      x-kubernetes-preserve-unknown-fields: true
                                  body:
                                    description: 'Expected content of the body: {contains, matches, jsonPath, equals}. Only
                                      the first MiB is read.'
                                    type: object
                                    properties:
                                      contains:
                                        description: A string that the text must contain.
                                        type: string
                                        minLength: 1
                                        maxLength: 1024
                                      matches:
                                        description: Regular expression (RE2) that must match somewhere in the text. Prefix
                                          it with (?i) to ignore case.
                                        type: string
                                        minLength: 1
                                        maxLength: 1024
                                      jsonPath:
                                        description: JSONPath (RFC 9535) that must select a value, such as $.status. If `equals`
                                          is set, the value must equal it.
                                        type: string
                                        minLength: 1
                                        maxLength: 1024
                                      equals:
                                        description: 'Expected value at jsonPath: a string, a number, true or false.'
                                        x-kubernetes-preserve-unknown-fields: true
                                      complete:
                                        description: Whether the baseline must show that no part of a response is missing;
                                          default false. It can if the responses before the first fault were streams with
                                          a final event, or always the same plain text. Otherwise the verdict is inconclusive.
                                        type: boolean
                                        default: false
                        missingStatus:
                          description: 'If `read` contains `{record}`: the status with which the service says that a record
                            does not exist, or a list; if omitted, 404 and 410.'
                          x-kubernetes-preserve-unknown-fields: true
                        ordered:
                          description: Whether the single response lists the records in the order of their writes, so that
                            the order can be checked; default false.
                          type: boolean
                          default: false
                        allow:
                          description: 'Defects that are counted but do not fail the experiment: lost, duplicated, outOfOrder;
                            if omitted, none.'
                          x-kubernetes-preserve-unknown-fields: true
                        retries:
                          description: Maximum number of times that a failed write is retried, as a real client would, 0 to
                            5; default 0. timeoutSeconds is divided equally among all attempts.
                          type: integer
                          default: 0
                          minimum: 0
                          maximum: 5
                        settleSeconds:
                          description: Delay between the first confirmed write after the faults and reading the records back,
                            in seconds; default 15. A demoted Redis master keeps confirming writes for 11 s before it discards
                            them, so a shorter delay could miss that loss. If records are missing, raftchaos waits this long
                            once more for them to appear. While no write from after the faults is visible, it waits for up
                            to `recoveryTimeoutSeconds`. With a `service` probe, it also waits while a backlog drains.
                          type: number
                          default: 15.0
                          minimum: 0
                          maximum: 86400.0
                    name:
                      description: Name of the load, unique within the experiment. Traffic probes refer to the load by this
                        name.
                      type: string
                      pattern: ^[^/\s]([^/\n]*[^/\s])?$
                      minLength: 1
                      maxLength: 63
                    request:
                      description: Name of a request of the experiment's `application`, which supplies the name and what is
                        sent. A url then replaces only the application's baseUrl.
                      type: string
                    from:
                      description: 'The nodes that send the load: one (the default; another node takes over if that one is
                        lost), targets, {names} or {selector}. The request rate is divided among them.'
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
                      description: Name of the step, unique within the experiment.
                      type: string
                      pattern: ^[^/\s]([^/\n]*[^/\s])?$
                      minLength: 1
                      maxLength: 63
                    scenario:
                      description: A fault type, a built-in scenario, or the name of a ChaosScenario.
                      type: string
                      minLength: 1
                    faults:
                      description: 'Alternative to scenario: several faults that are active together, each {type, parameters}.'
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
                      description: 'Alternative to scenario: the name of another ChaosOrchestration in the same files, whose
                        steps run in place of this step. That document may contain only `steps`, and is not run on its own.'
                      type: string
                      pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                      minLength: 1
                      maxLength: 63
                    durationSeconds:
                      description: How long the faults last, in seconds, above 0, at most a day; default 60. A one-shot fault,
                        such as a kill, ends earlier if its target is serving again.
                      type: number
                      default: 60.0
                      maximum: 86400.0
                      minimum: 0
                      exclusiveMinimum: true
                    until:
                      description: With `recovered`, the service has to recover while the faults last, as after a failover.
                        The step ends as soon as all probes that apply `after` hold again. The service gets 130 s, or `recoveryTimeoutSeconds`
                        or the time that its TCP keep-alive needs if that is longer, but at most `durationSeconds`.
                      type: string
                      enum:
                      - recovered
                    delayBeforeSeconds:
                      description: Delay before the step's faults start, in seconds; default 0.
                      type: number
                      default: 0.0
                      minimum: 0
                      maximum: 86400.0
                    continueOnFailure:
                      description: Whether the task continues if this step fails; default false. The task can then still pass
                        if a node was lost, but not if a fault could not be injected.
                      type: boolean
                      default: false
                    parameters:
                      description: Parameters of the faults. They override the scenario's parameters.
                      type: object
                      maxProperties: 64
                      x-kubernetes-preserve-unknown-fields: true
                    retries:
                      description: Maximum number of retries, 0 to 10. A step is retried if a fault fails, or if its node
                        is lost and another node can take over (leaderAssigned, peerToPeer). If omitted, the step is retried
                        once if its node is lost, and never if a fault fails. A one-shot fault is never retried if it may
                        already have happened.
                      type: integer
                      minimum: 0
                      maximum: 10
                    backoffSeconds:
                      description: Delay before the first retry after a failure, in seconds; if omitted, 1. The delay doubles
                        with each further retry.
                      type: number
                      minimum: 0
                      maximum: 86400.0
                    targetPods:
                      description: The Kubernetes pods to target; if omitted, the experiment's targets.
                      type: object
                      properties:
                        selector:
                          description: Selects the pods that have all of these labels; if omitted, all pods in `namespace`.
                          type: object
                          maxProperties: 64
                          additionalProperties:
                            type: string
                        namespace:
                          description: Namespace of the pods; if omitted, the document's namespace, or `default`.
                          type: string
                          pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                          minLength: 1
                          maxLength: 63
                        nodeSelector:
                          description: Selects the pods whose Kubernetes node has all of these labels, such as topology.kubernetes.io/zone
                            or kubernetes.io/hostname; if omitted, any node.
                          type: object
                          maxProperties: 64
                          additionalProperties:
                            type: string
                        count:
                          description: Number of matching pods to target; if omitted, one.
                          type: integer
                          minimum: 1
                          maximum: 100
                        percent:
                          description: Percentage of the matching pods to target, 1 to 100, rounded up to at least one pod.
                          type: integer
                          minimum: 1
                          maximum: 100
                        container:
                          description: The container into which process and resource faults are injected; if omitted, the
                            pod's first container.
                          type: string
                          pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                          minLength: 1
                          maxLength: 63
                        port:
                          description: The TCP port that is affected by proxy faults such as latency or http_error; if omitted,
                            all ports declared by the service or the containers.
                          type: integer
                          minimum: 1
                          maximum: 65535
                        names:
                          description: 'Alternative to `selector`: names of pods, such as database-0 of a StatefulSet. All
                            named pods are targeted, unless `count` or `percent` selects fewer.'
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
                      description: Kubernetes services whose pods are targeted; if omitted, the experiment's targets.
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
                            description: Namespace of the pods; if omitted, the document's namespace, or `default`.
                            type: string
                            pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                            minLength: 1
                            maxLength: 63
                          nodeSelector:
                            description: Selects the pods whose Kubernetes node has all of these labels, such as topology.kubernetes.io/zone
                              or kubernetes.io/hostname; if omitted, any node.
                            type: object
                            maxProperties: 64
                            additionalProperties:
                              type: string
                          count:
                            description: Number of matching pods to target; if omitted, one.
                            type: integer
                            minimum: 1
                            maximum: 100
                          percent:
                            description: Percentage of the matching pods to target, 1 to 100, rounded up to at least one pod.
                            type: integer
                            minimum: 1
                            maximum: 100
                          container:
                            description: The container into which process and resource faults are injected; if omitted, the
                              pod's first container.
                            type: string
                            pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                            minLength: 1
                            maxLength: 63
                          port:
                            description: The TCP port that is affected by proxy faults such as latency or http_error; if omitted,
                              all ports declared by the service or the containers.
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
                    bisect:
                      description: 'Finds the strongest fault that the service survives: {parameter, from, to}. Requires steadyState
                        and coordinationMode: parallel.'
                      type: object
                      required:
                      - parameter
                      - from
                      - to
                      properties:
                        parameter:
                          description: Name of the fault parameter to vary, such as latencyMs.
                          type: string
                          minLength: 1
                        from:
                          description: The parameter's weakest value, above 0.
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                        to:
                          description: The parameter's strongest value, above 0. It is less than `from` if smaller values
                            make the fault stronger.
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                      x-kubernetes-validations:
                      - rule: self.from != self.to
                        message: different values for `from` and `to`
                    ramp:
                      description: 'Repeats the step with growing strength: {parameter, from, to, steps}.'
                      type: object
                      required:
                      - parameter
                      - from
                      - to
                      properties:
                        parameter:
                          description: Name of the fault parameter to vary, such as latencyMs.
                          type: string
                          minLength: 1
                        from:
                          description: The parameter's weakest value, above 0.
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                        to:
                          description: The parameter's strongest value, above 0. It is less than `from` if smaller values
                            make the fault stronger.
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                        steps:
                          description: Number of values, 2 to 24; default 5. Each is stronger than the previous one by the
                            same factor.
                          type: integer
                          default: 5
                          minimum: 2
                          maximum: 24
                      x-kubernetes-validations:
                      - rule: self.from != self.to
                        message: different values for `from` and `to`
                    when:
                      description: A boolean expression. The step runs only if the expression is true.
                      type: string
                      maxLength: 1024
                    waitSeconds:
                      description: Maximum time to wait for `when` to become true, in seconds; default 0. Use this to wait
                        for an event, such as the election of a new leader or the start of a rollout.
                      type: number
                      default: 0.0
                      minimum: 0
                      maximum: 86400.0
                    else:
                      description: The step that runs instead if `when` is false.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-validations:
                  - rule: has(self.scenario) != has(self.faults)
                    message: one of scenario, faults and orchestration
                  - rule: '!has(self.orchestration)'
                    message: a step's orchestration field works only with `raftchaos run FILE`
                  - rule: '!has(self.bisect) || !has(self.ramp)'
                    message: bisect or ramp, not both
                  - rule: '!has(self.backoffSeconds) || (has(self.retries) && self.retries > 0)'
                    message: backoffSeconds only together with retries
                  - rule: '!has(self.__else__) || has(self.when)'
                    message: else only together with `when`
                  - rule: '!has(self.targetPods) || !has(self.targetServices)'
                    message: targetPods or targetServices, not both
              hooks:
                description: Actions that run before the first fault or at the end of the task.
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
                      description: Name of the hook, unique within the experiment.
                      type: string
                      pattern: ^[^/\s]([^/\n]*[^/\s])?$
                      minLength: 1
                      maxLength: 63
                    at:
                      description: 'When the hook runs: start (the first fault is not injected until the hook has finished),
                        end (after the last fault is reverted and the service''s recovery has been observed), or both.'
                      type: array
                      minItems: 1
                      x-kubernetes-list-type: set
                      items:
                        type: string
                        enum:
                        - start
                        - end
                    type:
                      description: 'Type of the action: http or command. See [probes.md](probes.md).'
                      type: string
                      enum:
                      - http
                      - command
                    parameters:
                      description: The same parameters as for a probe of this type.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    expect:
                      description: The result that counts as success, as for a probe of this type.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    timeoutSeconds:
                      description: Time limit for one attempt, in seconds, above 0, at most 60; default 10.
                      type: number
                      default: 10.0
                      maximum: 60
                      minimum: 0
                      exclusiveMinimum: true
              assertions:
                description: Additional conditions for the task to pass. They are evaluated at the end, over all recorded
                  data.
                type: array
                maxItems: 32
                items:
                  description: A condition on a probe, on a proxy, or on all recorded metrics.
                  type: object
                  properties:
                    probe:
                      description: Name of the steady-state probe that the assertion applies to.
                      type: string
                      pattern: ^[^/\s]([^/\n]*[^/\s])?$
                      minLength: 1
                      maxLength: 63
                    proxy:
                      description: Name of the proxy that the assertion applies to, combined across all nodes.
                      type: string
                    minSuccessRate:
                      description: 'For a probe: minimum share of its results that must be good, above 0, at most 1, such
                        as 0.99. For a traffic probe, this is a share of the requests. A missing result counts as bad.'
                      type: number
                      maximum: 1
                      minimum: 0
                      exclusiveMinimum: true
                    maxDetectionSeconds:
                      description: 'For a probe: maximum time from the first fault to the probe''s first bad result, in seconds.
                        With an `alert` probe, this checks that your monitoring notices the fault.'
                      type: number
                      maximum: 86400.0
                      minimum: 0
                      exclusiveMinimum: true
                    maxRecoverySeconds:
                      description: 'For a probe: maximum time from reverting the last fault until the probe passes again,
                        in seconds.'
                      type: number
                      maximum: 86400.0
                      minimum: 0
                      exclusiveMinimum: true
                    maxRetryAmplification:
                      description: 'For a proxy: while faults are active, the request rate must grow by less than this factor,
                        1 to 1000.'
                      type: number
                      minimum: 1
                      maximum: 1000
                    maxBreakerTripSeconds:
                      description: 'For a proxy: maximum time from the first fault until clients stop sending requests, in
                        seconds. The clients must stop before the fault ends.'
                      type: number
                      maximum: 86400.0
                      minimum: 0
                      exclusiveMinimum: true
                    maxUnexpectedAnomalies:
                      description: Maximum number of anomalies that are not explained by faults on the same node, 0 to 1000.
                        The task waits up to 80 s after the last fault for the peers' analysis.
                      type: integer
                      minimum: 0
                      maximum: 1000
              safety:
                description: Safety limits.
                type: object
                properties:
                  maxNodes:
                    description: Maximum number of nodes that may have faults at the same time.
                    type: integer
                    minimum: 1
                    maximum: 500
                  maxPercent:
                    description: Maximum percentage of the active nodes that may have faults at the same time, 1 to 100. The
                      result is rounded down, but is at least one node.
                    type: integer
                    minimum: 1
                    maximum: 100
                  maxPods:
                    description: Maximum number of Kubernetes pods that may have faults at the same time.
                    type: integer
                    minimum: 1
                    maximum: 100
                  abortOnHealthBelow:
                    description: Minimum health score of each target, above 0, at most 100. This is shorthand for a steady-state
                      health probe that applies from before the first fault until the last fault is reverted. The probe fails
                      if the score is lower or unknown in three consecutive 5 s samples.
                    type: number
                    maximum: 100
                    minimum: 0
                    exclusiveMinimum: true
                  deadlineSeconds:
                    description: Time limit for the task, in seconds, at most a week; default 3600. A task that takes longer
                      is stopped, and its faults are reverted.
                    type: number
                    default: 3600.0
                    maximum: 604800.0
                    minimum: 0
                    exclusiveMinimum: true
                  requireApproval:
                    description: Whether the task waits until someone other than its submitter approves it (`raftchaos task
                      approve`); default false.
                    type: boolean
                    default: false
                  disableSafeguards:
                    description: 'Safeguards to switch off. selfHarm: spares the peers'' own traffic when a host is cut off,
                      and rejects other faults that would cut a peer off from its cluster or from loopback, and faults that
                      fill the file system that holds /, the peer''s data or its logs; kubeletProbes: exempts the kubelet''s
                      probes from network faults, so that pods stay ready.'
                    type: array
                    x-kubernetes-list-type: set
                    items:
                      type: string
                      enum:
                      - selfHarm
                      - kubeletProbes
                  allow:
                    description: 'Side effects that a proxy fault on pods, or a fault with `dependency` or `externalHost`,
                      may have. closeDatabaseConnections: closes connections that are not known to be HTTP, which can lose
                      a transaction; disableTls: makes a database''s clients connect without TLS, so that their statements
                      can be read; restartDependency: restarts the dependency that a step names, which affects all of its
                      clients and may lose data; restartService: restarts the service that a step names, or the service of
                      the experiment''s cell if it stays broken, which interrupts its clients and its work; replacePods: evicts
                      or rolls out the pods of the workload that a step names.'
                    type: array
                    x-kubernetes-list-type: set
                    items:
                      type: string
                      enum:
                      - closeDatabaseConnections
                      - disableTls
                      - restartDependency
                      - restartService
                      - replacePods
              schedule:
                description: 'When the cluster runs the experiment automatically: a cron expression, or {cron, at, meanSecondsBetween,
                  …}.'
                x-kubernetes-preserve-unknown-fields: true
              concurrencyPolicy:
                description: 'What happens if a scheduled experiment is due while its previous task is unfinished. Forbid
                  (the default): no new task starts; Allow: another task starts; Replace: the previous task is cancelled first.'
                type: string
                enum:
                - Forbid
                - Allow
                - Replace
                default: Forbid
              maxIterations:
                description: Number of times to run the steps, 1 to 1000; default 1. The task stops after the first iteration
                  with a failure.
                type: integer
                default: 1
                minimum: 1
                maximum: 1000
              rollout:
                description: 'Runs the steps on a few targets first, and then on more as long as the steady state holds. Requires
                  steadyState and coordinationMode: parallel.'
                type: object
                required:
                - stages
                properties:
                  stages:
                    description: 'Number of targets in each stage, in increasing order: counts, or percentages such as 10%
                      (rounded up). Each stage includes the targets of the previous one. A stage that adds no targets is skipped.'
                    type: array
                    minItems: 1
                    maxItems: 20
                    items:
                      description: A number of nodes, or a percentage of the targets such as 10%.
                      x-kubernetes-preserve-unknown-fields: true
                  holdSeconds:
                    description: Time for which the steady state must hold after a stage's last fault before the next stage
                      begins, in seconds; default 60.
                    type: number
                    default: 60.0
                    minimum: 0
                    maximum: 86400.0
                  groupBy:
                    description: A label that all targets have, such as zone. Targets are added group by group, according
                      to the label's value.
                    type: string
              retarget:
                description: 'What happens if a process or pod exits while a fault affects it. never: the fault ends too;
                  replacements: the fault moves to the replacement process or pod for the remaining time, at most 5 times
                  on each node. Not available in peerToPeer mode, where any node could claim the rest of the step. Default:
                  replacements if it is available and a fault has `service` or `dependency`, otherwise never.'
                type: string
                enum:
                - never
                - replacements
              seed:
                description: 'Seed for all random choices; default: a hash of the document''s name.'
                type: integer
                minimum: 0
                maximum: 9007199254740991
              stepsInParallel:
                description: Whether the steps run concurrently instead of one after another; default false. Steps that inject
                  the same fault into the same target still wait for each other.
                type: boolean
                default: false
              enableReporting:
                description: Whether nodes keep their measurements for the report; default true.
                type: boolean
                default: true
              targetPods:
                description: The Kubernetes pods to target instead of nodes. A step can override this.
                type: object
                properties:
                  selector:
                    description: Selects the pods that have all of these labels; if omitted, all pods in `namespace`.
                    type: object
                    maxProperties: 64
                    additionalProperties:
                      type: string
                  namespace:
                    description: Namespace of the pods; if omitted, the document's namespace, or `default`.
                    type: string
                    pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                    minLength: 1
                    maxLength: 63
                  nodeSelector:
                    description: Selects the pods whose Kubernetes node has all of these labels, such as topology.kubernetes.io/zone
                      or kubernetes.io/hostname; if omitted, any node.
                    type: object
                    maxProperties: 64
                    additionalProperties:
                      type: string
                  count:
                    description: Number of matching pods to target; if omitted, one.
                    type: integer
                    minimum: 1
                    maximum: 100
                  percent:
                    description: Percentage of the matching pods to target, 1 to 100, rounded up to at least one pod.
                    type: integer
                    minimum: 1
                    maximum: 100
                  container:
                    description: The container into which process and resource faults are injected; if omitted, the pod's
                      first container.
                    type: string
                    pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                    minLength: 1
                    maxLength: 63
                  port:
                    description: The TCP port that is affected by proxy faults such as latency or http_error; if omitted,
                      all ports declared by the service or the containers.
                    type: integer
                    minimum: 1
                    maximum: 65535
                  names:
                    description: 'Alternative to `selector`: names of pods, such as database-0 of a StatefulSet. All named
                      pods are targeted, unless `count` or `percent` selects fewer.'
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
                description: Kubernetes services whose pods are targeted instead of nodes. A step can override this.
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
                      description: Namespace of the pods; if omitted, the document's namespace, or `default`.
                      type: string
                      pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                      minLength: 1
                      maxLength: 63
                    nodeSelector:
                      description: Selects the pods whose Kubernetes node has all of these labels, such as topology.kubernetes.io/zone
                        or kubernetes.io/hostname; if omitted, any node.
                      type: object
                      maxProperties: 64
                      additionalProperties:
                        type: string
                    count:
                      description: Number of matching pods to target; if omitted, one.
                      type: integer
                      minimum: 1
                      maximum: 100
                    percent:
                      description: Percentage of the matching pods to target, 1 to 100, rounded up to at least one pod.
                      type: integer
                      minimum: 1
                      maximum: 100
                    container:
                      description: The container into which process and resource faults are injected; if omitted, the pod's
                        first container.
                      type: string
                      pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                      minLength: 1
                      maxLength: 63
                    port:
                      description: The TCP port that is affected by proxy faults such as latency or http_error; if omitted,
                        all ports declared by the service or the containers.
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
            - rule: '!has(self.targetPods) || !has(self.targetServices)'
              message: targetPods or targetServices, not both
          status:
            description: The state of the experiment, mirrored from its task in the raftchaos cluster.
            type: object
            properties:
              phase:
                description: 'The status of the experiment''s task, or one of: Waiting (the cluster is unavailable), Submitting,
                  NotStarted (the resource is too old, or is a copy of one that ran), Refused (by the cluster), Lost (the
                  cluster no longer knows the task), Scheduled.'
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
                description: A one-sentence explanation of the phase.
                type: string
              verdict:
                description: What the experiment showed about the service. For a schedule, the verdict of its last task.
                type: string
                enum:
                - passed
                - failed
                - inconclusive
                - observed
              taskId:
                description: The task's ID, for `raftchaos task show TASK`. For a schedule, the last task that has ended.
                type: string
              observedGeneration:
                description: The generation of the spec that was started.
                type: integer
              currentStep:
                description: The number of the current step, starting at 1.
                type: integer
              totalSteps:
                description: The total number of steps.
                type: integer
              progress:
                description: The experiment's progress, in percent.
                type: integer
                minimum: 0
                maximum: 100
              startTime:
                description: When the experiment started.
                type: string
                format: date-time
              endTime:
                description: When the experiment ended.
                type: string
                format: date-time
              failedSteps:
                description: Names of the steps that failed.
                type: array
                items:
                  type: string
              lostNodes:
                description: The nodes on which a run has ended without a confirmed revert.
                type: array
                items:
                  type: string
              affectedPods:
                description: The targeted pods, as NAMESPACE/NAME.
                type: array
                items:
                  type: string
              conditions:
                description: The conditions, for use with `kubectl wait`.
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
                      description: 'Valid: the cluster has accepted the experiment. Progressing: the experiment has not ended.
                        Reverted: all nodes have confirmed that its faults are reverted. Complete: the experiment has ended
                        with any verdict, or will never start.'
                      type: string
                      enum:
                      - Valid
                      - Progressing
                      - Reverted
                      - Complete
                    status:
                      description: Whether the condition holds.
                      type: string
                      enum:
                      - 'True'
                      - 'False'
                    reason:
                      description: The phase that caused the last transition.
                      type: string
                    lastTransitionTime:
                      description: When the condition last changed.
                      type: string
                      format: date-time
        x-kubernetes-validations:
        - rule: size(self.metadata.name) <= 63 && self.metadata.name.matches('^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$')
          message: expected a name of at most 63 lower-case letters, digits and inner hyphens
          fieldPath: .metadata.name
          reason: FieldValueForbidden
        - rule: '!has(oldSelf.status) || !has(oldSelf.status.taskId) || self.spec == oldSelf.spec || (has(oldSelf.status.phase)
            && oldSelf.status.phase == ''Scheduled'')'
          message: it was started, so it cannot be changed; `kubectl replace --force -f FILE` ends it and starts FILE again
          fieldPath: .spec
          reason: FieldValueForbidden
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
        description: A named group of faults with default parameters, which the steps of experiments can refer to. This is
          the same document that `raftchaos run` reads from a file.
        required:
        - spec
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
            properties:
              name:
                type: string
          spec:
            description: Faults that are injected together.
            type: object
            required:
            - faults
            properties:
              description:
                description: Free text that describes what the scenario simulates.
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
          message: expected a name of at most 63 lower-case letters, digits and inner hyphens
          fieldPath: .metadata.name
          reason: FieldValueForbidden
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: chaossuites.raftchaos.io
spec:
  group: raftchaos.io
  scope: Namespaced
  names:
    kind: ChaosSuite
    listKind: ChaosSuiteList
    plural: chaossuites
    singular: chaossuite
    categories:
    - raftchaos
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        description: A set of experiments that the cluster runs one after another, and reports as one result matrix. This
          is the same document that `raftchaos run` reads from a file.
        required:
        - spec
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
            properties:
              name:
                type: string
          spec:
            description: The experiments, and when they run.
            type: object
            properties:
              description:
                description: Free text that says what the suite covers.
                type: string
                default: ''
                maxLength: 4096
              schedule:
                description: 'When the cluster runs the saved suite: a cron expression, or {cron, at, meanSecondsBetween,
                  …}. A run that is due while the previous one is unfinished is skipped.'
                x-kubernetes-preserve-unknown-fields: true
              windowSeconds:
                description: Time within which a run ends, in seconds, from a minute to a week; if omitted, there is no limit.
                  A run begins with the cells of new releases, followed by those that have waited longest.
                type: number
                minimum: 60
                maximum: 604800.0
              maxResultAgeDays:
                description: Age at which a result is too old to count; default 35.
                type: integer
                minimum: 1
                maximum: 3660
              allow:
                description: Side effects that the planned cells may have. restartService also restarts a service that any
                  experiment of the suite has left broken.
                x-kubernetes-preserve-unknown-fields: true
              checks:
                description: The URLs and job audits by which all cells are judged.
                type: array
                maxItems: 8
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
              outageSeconds:
                description: Length of the long outages, in seconds; default 65.
                type: integer
                minimum: 1
                maximum: 3600
              services:
                description: The services whose cells the leader plans, by name. Any other service or link that runs is untested,
                  which makes the exit code at least 4, unless `never` or `skip` has it.
                type: object
                maxProperties: 500
                additionalProperties:
                  description: A service whose cells the leader plans.
                  type: object
                  properties:
                    dependencies:
                      description: The servers whose links from this service get faults, as `raftchaos discover` names them.
                      x-kubernetes-preserve-unknown-fields: true
                    optional:
                      description: The dependencies without which the service must keep working.
                      x-kubernetes-preserve-unknown-fields: true
                    http:
                      description: The dependencies that speak plain HTTP, so that their connections may be closed.
                      x-kubernetes-preserve-unknown-fields: true
                    allow:
                      description: Side effects that its cells may have, besides those that the suite allows.
                      x-kubernetes-preserve-unknown-fields: true
                    objectives:
                      description: Objectives that judge it too.
                      x-kubernetes-preserve-unknown-fields: true
                    dnsNames:
                      description: The names by which it finds dependencies, if it looks them up only at its start.
                      type: object
                      additionalProperties:
                        type: string
                    restartCommands:
                      description: Commands from the peer's plug-in folder that restart the service or a dependency, by the
                        name of that.
                      type: object
                      additionalProperties:
                        type: string
                        maxLength: 1024
                    outageSeconds:
                      description: 'Length of its long outages; default: that of the suite.'
                      type: integer
                      minimum: 1
                      maximum: 3600
                    faultSeconds:
                      description: Least length of its faults but the short outage, so that objectives show them; default
                        15.
                      type: integer
                      minimum: 1
                      maximum: 3600
                    application:
                      description: Its requests and its login, as in an Application.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    instance:
                      description: Where those requests are also sent to the affected instance.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    audit:
                      description: The requests that look for lost jobs.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                  nullable: true
              never:
                description: Services and hosts that are never tested, restarted or cut off, also not as a dependency or by
                  a DNS fault.
                x-kubernetes-preserve-unknown-fields: true
              skip:
                description: The cells that do not run.
                type: array
                maxItems: 2000
                items:
                  description: The cells that have all of the given fields.
                  type: object
                  properties:
                    service:
                      description: 'Name of the service; default: any.'
                      type: string
                      minLength: 1
                      maxLength: 320
                    dependency:
                      description: 'Name of the dependency; default: any.'
                      type: string
                      minLength: 1
                      maxLength: 320
                    event:
                      description: 'One of slow, errors, short outage, long outage, restart, failover, replica down, new address,
                        DNS fails, start during outage, one instance, eviction, rollout; default: any.'
                      type: string
                    reason:
                      description: Why they are skipped.
                      type: string
                      minLength: 1
                      maxLength: 320
              accepted:
                description: The cells whose failures cause no alert or exit code 1.
                type: array
                maxItems: 2000
                items:
                  description: The cells that have all of the given fields, and the reason for which their failures are accepted.
                  type: object
                  required:
                  - reason
                  properties:
                    service:
                      description: 'Name of the service; default: any.'
                      type: string
                      minLength: 1
                      maxLength: 320
                    dependency:
                      description: 'Name of the dependency; default: any.'
                      type: string
                      minLength: 1
                      maxLength: 320
                    event:
                      description: 'One of slow, errors, short outage, long outage, restart, failover, replica down, new address,
                        DNS fails, start during outage, one instance, eviction, rollout; default: any.'
                      type: string
                    reason:
                      description: Why a failure is accepted.
                      type: string
                      minLength: 1
                      maxLength: 320
              known:
                description: 'For a suite without `services`: the services and links that need no experiment. Any other is
                  untested.'
                type: array
                maxItems: 2000
                items:
                  description: A service, or its link to a dependency, that a suite of listed experiments need not test.
                  type: object
                  required:
                  - service
                  properties:
                    service:
                      description: Name of the service, as `raftchaos discover` shows it.
                      type: string
                      minLength: 1
                      maxLength: 320
                    dependency:
                      description: Name of a server that the service calls; if omitted, the entry is the service itself.
                      type: string
                      minLength: 1
                      maxLength: 320
              experiments:
                description: Handwritten ChaosOrchestration documents, and the ChaosScenario documents that they refer to.
                  One with the annotations of a planned cell replaces that. In a folder, the command line reads them from
                  the other files.
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
              savedExperiments:
                description: Names of handwritten experiments that stay as the cluster has saved them. It shows them in this
                  form, because they may hold secrets.
                type: array
                maxItems: 300
                x-kubernetes-list-type: set
                items:
                  type: string
                  pattern: ^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$
                  minLength: 1
                  maxLength: 63
          status:
            description: The state of the suite, mirrored from the raftchaos cluster.
            type: object
            properties:
              phase:
                description: 'Waiting: the cluster is unavailable. Saved: the cluster has the suite. Running: a run is unfinished.
                  Refused: the cluster does not have the suite, and will not until the spec changes.'
                type: string
                enum:
                - Waiting
                - Saved
                - Running
                - Refused
              message:
                description: What the suite is doing or has found, or why it waits, was refused or skipped a run.
                type: string
              observedGeneration:
                description: The generation of the spec that was saved or refused.
                type: integer
              suite:
                description: NAMESPACE/NAME, as in `raftchaos suite show NAMESPACE/NAME`.
                type: string
              suspendedBy:
                description: 'Spec: `schedule.suspend` has suspended the schedule, and resumes it. Cluster: only `raftchaos
                  suite resume` does.'
                type: string
                enum:
                - Spec
                - Cluster
              cells:
                description: The cells of the suite by their latest result.
                type: object
                required:
                - applicable
                - passed
                - failed
                - newlyFailed
                - accepted
                - couldNotTell
                - notRun
                - gone
                - untested
                properties:
                  applicable:
                    description: The cells that passed, failed, are accepted or were inconclusive.
                    type: integer
                  passed:
                    description: The cells that passed.
                    type: integer
                  failed:
                    description: The cells whose failure is not accepted.
                    type: integer
                  newlyFailed:
                    description: The failed cells that had passed before.
                    type: integer
                  accepted:
                    description: The cells whose failure is accepted.
                    type: integer
                  couldNotTell:
                    description: The cells that lack the evidence for a verdict.
                    type: integer
                  weaker:
                    description: The cells whose figures have become worse.
                    type: integer
                  notRun:
                    description: The cells that have never run.
                    type: integer
                  outdated:
                    description: The cells whose result is too old to count.
                    type: integer
                  gone:
                    description: The cells whose service or dependency runs nowhere.
                    type: integer
                  untested:
                    description: The services and links in the tested namespaces that the suite does not know.
                    type: integer
              nextRunTime:
                description: When the schedule starts the next run.
                type: string
                format: date-time
              currentRun:
                description: The ID of the unfinished run, for `raftchaos suite watch RUN`.
                type: string
              progress:
                description: The cells that the unfinished run has done, and all its cells, as in 12/43.
                type: string
              lastRun:
                description: The latest run that has finished.
                type: object
                required:
                - applicable
                - passed
                - failed
                - newlyFailed
                - accepted
                - couldNotTell
                - notRun
                - gone
                - untested
                - id
                - endTime
                - exitCode
                properties:
                  applicable:
                    description: The cells that passed, failed, are accepted or were inconclusive.
                    type: integer
                  passed:
                    description: The cells that passed.
                    type: integer
                  failed:
                    description: The cells whose failure is not accepted.
                    type: integer
                  newlyFailed:
                    description: The failed cells that had passed before.
                    type: integer
                  accepted:
                    description: The cells whose failure is accepted.
                    type: integer
                  couldNotTell:
                    description: The cells that lack the evidence for a verdict.
                    type: integer
                  weaker:
                    description: The cells whose figures have become worse.
                    type: integer
                  notRun:
                    description: The cells that have never run.
                    type: integer
                  outdated:
                    description: The cells whose result is too old to count.
                    type: integer
                  gone:
                    description: The cells whose service or dependency runs nowhere.
                    type: integer
                  untested:
                    description: The services and links in the tested namespaces that the suite does not know.
                    type: integer
                  id:
                    description: The run's ID, for `raftchaos suite show RUN`.
                    type: string
                  endTime:
                    description: When the run ended.
                    type: string
                    format: date-time
                  exitCode:
                    description: The exit code that `raftchaos run` would have had.
                    type: integer
                  tested:
                    description: The cells that this run has tested.
                    type: integer
                  stopReason:
                    description: 'Why the run ended early: cancelled, halted, frozen, outOfTime, abandoned, tokenInvalid,
                      restored, stateFull, checkFailed.'
                    type: string
              skippedRun:
                description: The latest run that was due, if it was skipped.
                type: object
                required:
                - time
                - reason
                properties:
                  time:
                    description: When it was due.
                    type: string
                    format: date-time
                  reason:
                    description: Why it did not start.
                    type: string
              failedCells:
                description: The first 100 cells that fail, beginning with the most harmful.
                type: array
                items:
                  description: A cell whose latest result calls for action.
                  type: object
                  required:
                  - cell
                  - cause
                  - fix
                  properties:
                    cell:
                      description: The service, the dependency and the event.
                      type: string
                    cause:
                      description: What happened.
                      type: string
                    fix:
                      description: What to do about it.
                      type: string
                    task:
                      description: The task of a failure, for `raftchaos task show TASK`.
                      type: string
              otherCells:
                description: The first 100 other cells to look at, such as inconclusive ones.
                type: array
                items:
                  description: A cell whose latest result calls for action.
                  type: object
                  required:
                  - cell
                  - cause
                  - fix
                  properties:
                    cell:
                      description: The service, the dependency and the event.
                      type: string
                    cause:
                      description: What happened.
                      type: string
                    fix:
                      description: What to do about it.
                      type: string
                    task:
                      description: The task of a failure, for `raftchaos task show TASK`.
                      type: string
              untested:
                description: The first 100 services and links that run, but that `spec.services` lacks.
                type: array
                items:
                  type: string
              notes:
                description: Why the latest run has left out cells or ended early, and what it has restarted.
                type: array
                items:
                  type: string
        x-kubernetes-validations:
        - rule: size(self.metadata.name) <= 63 && self.metadata.name.matches('^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?$')
          message: expected a name of at most 63 lower-case letters, digits and inner hyphens
          fieldPath: .metadata.name
          reason: FieldValueForbidden
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Phase
      type: string
      jsonPath: .status.phase
      priority: 0
    - name: Progress
      type: string
      jsonPath: .status.progress
      priority: 0
    - name: Next
      type: string
      jsonPath: .status.nextRunTime
      priority: 0
    - name: Last
      type: date
      jsonPath: .status.lastRun.endTime
      priority: 0
    - name: Passed
      type: integer
      jsonPath: .status.cells.passed
      priority: 0
    - name: Failed
      type: integer
      jsonPath: .status.cells.failed
      priority: 0
    - name: Of
      type: integer
      jsonPath: .status.cells.applicable
      priority: 0
    - name: Not run
      type: integer
      jsonPath: .status.cells.notRun
      priority: 0
    - name: Outdated
      type: integer
      jsonPath: .status.cells.outdated
      priority: 0
    - name: Untested
      type: integer
      jsonPath: .status.cells.untested
      priority: 0
    - name: Message
      type: string
      jsonPath: .status.message
      priority: 0
