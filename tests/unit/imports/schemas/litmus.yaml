# The fields of Litmus 3, and the settings of the experiments of its hub that have an equivalent.
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
metadata: {name: !or [a, b], annotations: {probeRef: !or [a, b]}}
spec:
  appinfo: {appns: !or [a, b], applabel: !or [app=a, app=b], appkind: !or [deployment, statefulset]}
  annotationCheck: !or ["false", "true"]
  auxiliaryAppInfo: !or [a, b]
  chaosServiceAccount: !or [a, b]
  components: {runner: {image: !or [a, b]}, sidecar: !or [[a], [b]]}
  engineState: !or [active, stop]
  jobCleanUpPolicy: !or [delete, retain]
  monitoring: !or [true, false]
  terminationGracePeriodSeconds: !or [1, 2]
  experiments:
    - name: !or [pod-delete, container-kill]
      spec:
        rank: !or [1, 2]
        components:
          configMaps: !or [[a], [b]]
          secrets: !or [[a], [b]]
          experimentAnnotations: !or [{a: b}, {a: c}]
          experimentImage: !or [a, b]
          experimentImagePullSecrets: !or [[a], [b]]
          nodeSelector: !or [{a: b}, {a: c}]
          resources: !or [{a: b}, {a: c}]
          tolerations: !or [[a], [b]]
          statusCheckTimeouts: {delay: !or [1, 2], timeout: !or [100, 200]}
          env: !named
            TOTAL_CHAOS_DURATION: !or ["30", "40"]
            CHAOS_INTERVAL: !or ["5", "6"]
            FORCE: !or ["true", "false"]
            RAMP_TIME: !or ["1", "2"]
            RANDOMNESS: !or ["false", "true"]
            SEQUENCE: !or [parallel, serial]
            PODS_AFFECTED_PERC: !or ["10", "20"]
            TARGET_CONTAINER: !or [a, b]
            NODE_LABEL: !or [a=b, a=c]
            CONTAINER_RUNTIME: !or [docker, containerd]
            SOCKET_PATH: !or [/a, /b]
            LIB_IMAGE: !or [a, b]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  defaultHealthCheck: !or [false, true]
  selectors:
    workloads:
      - {kind: !or [deployment, rollout], namespace: !or [a, b], labels: !or [app=a, app=b], names: !or [a, b]}
      - {namespace: !or [a, b], labels: !or [app=a, app=b]}
  experiments:
    - name: container-kill
      spec:
        components:
          env:
            - {name: SIGNAL, value: !or [SIGKILL, SIGTERM]}
            - {name: DEFAULT_HEALTH_CHECK, value: !or ["false", "true"]}
            - {name: CHAOS_INTERVAL, valueFrom: !or [{a: b}, {a: c}]}
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  selectors: {pods: [{namespace: !or [a, b], names: !or [a, b]}]}
  experiments:
    - name: pod-delete
      spec:
        probe:
          - name: !or [a, b]
            type: !or [httpProbe, sloProbe]
            mode: !or [Continuous, EOT]
            data: !or [a, b]
            runProperties:
              probeTimeout: !or [1s, 2s]
              interval: !or [1s, 2s]
              attempt: !or [2, 3]
              retry: !or [1, 2]
              probePollingInterval: !or [1s, 2s]
              initialDelay: !or [0s, 2s]
              initialDelaySeconds: !or [0, 2]
              evaluationTimeout: !or [1s, 2s]
              stopOnFailure: !or [true, false]
              verbosity: !or [info, debug]
            httpProbe/inputs:
              url: !or ["http://a/", "http://b/"]
              insecureSkipVerify: !or [true, false]
              responseTimeout: !or [1, 2]
              method:
                post:
                  contentType: !or [a/b, a/c]
                  body: !or [a, b]
                  bodyPath: !or [/a, /b]
                  criteria: !or ["==", "<"]
                  responseCode: !or ["200", "201"]
          - name: query
            type: promProbe
            promProbe/inputs:
              endpoint: !or ["http://a/", "http://b/"]
              query: !or [a, b]
              queryPath: !or [/a, /b]
              comparator: {type: !or [int, float], criteria: !or ["<", "<="], value: !or ["1", "2"]}
          - name: pods
            type: k8sProbe
            k8sProbe/inputs:
              group: !or [a, b]
              version: !or [v1, v2]
              resource: !or [pods, services]
              resourceNames: !or [a, b]
              namespace: !or [a, b]
              fieldSelector: !or [status.phase=Running, a=b]
              labelSelector: !or [a=b, a=c]
              operation: !or [present, absent]
          - name: command
            type: cmdProbe
            cmdProbe/inputs:
              command: !or [curl http://a/, curl --user b http://a/]
              source: !or [inline, {image: a}]
              comparator: {type: !or [string, int], criteria: !or [equal, contains], value: !or [a, b]}
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosSchedule
spec:
  scheduleState: !or [active, halt]
  concurrencyPolicy: !or [Forbid, Allow]
  schedule:
    now: !or [true, false]
    repeat:
      timeRange: {startTime: !or [a, b], endTime: !or [a, b]}
      properties:
        random: !or [false, true]
        minChaosInterval: {hour: {everyNthHour: !or [2, 3], minuteOfTheHour: !or [1, 2]}}
      workHours: {includedHours: !or [0-12, 0-13]}
      workDays: {includedDays: !or [Mon, Tue]}
  engineTemplateSpec: {appinfo: {applabel: !or [app=a, app=b]}, experiments: [{name: pod-delete}]}
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosSchedule
spec:
  schedule: {once: {executionTime: !or ["2100-01-01T00:00:00Z", "2100-01-02T00:00:00Z"]}}
  engineTemplateSpec: {appinfo: {applabel: app=a}, experiments: [{name: pod-delete}]}
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-network-latency
      spec:
        components:
          env: !named
            NETWORK_LATENCY: !or ["10", "20"]
            JITTER: !or ["10", "20"]
            CORRELATION: !or ["10", "20"]
            NETWORK_INTERFACE: !or [eth0, eth1]
            DESTINATION_IPS: !or [10.0.0.1, 10.0.0.2]
            DESTINATION_HOSTS: !or [a, b]
            SOURCE_PORTS: !or ["10", "20"]
            DESTINATION_PORTS: !or ["10", "20"]
            TC_IMAGE: !or [a, b]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-network-loss
      spec:
        components:
          env: !named
            NETWORK_PACKET_LOSS_PERCENTAGE: !or ["10", "20"]
            TARGET_PODS: !or [a, b]
            PODS_AFFECTED_PERC: !or ["10", "20"]
            NODE_LABEL: !or [a=b, a=c]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-network-corruption
      spec:
        components:
          env: !named
            NETWORK_PACKET_CORRUPTION_PERCENTAGE: !or ["10", "20"]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-network-duplication
      spec:
        components:
          env: !named
            NETWORK_PACKET_DUPLICATION_PERCENTAGE: !or ["10", "20"]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-network-partition
      spec:
        components:
          env: !named
            POLICY_TYPES: !or [ingress, egress]
            POD_SELECTOR: !or [a=b, a=c]
            NAMESPACE_SELECTOR: !or [a=b, a=c]
            PORTS: !or [a, b]
            PODS_AFFECTED_PERC: !or ["10", "20"]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-network-rate-limit
      spec:
        components:
          env: !named
            NETWORK_BANDWIDTH: !or [1mbit, 2mbit]
            BURST: !or ["10", "20"]
            LIMIT: !or ["10", "20"]
            MIN_BURST: !or ["10", "20"]
            PEAK_RATE: !or ["10", "20"]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-dns-error
      spec:
        components:
          env: !named
            TARGET_HOSTNAMES: !or [a, b]
            MATCH_SCHEME: !or [exact, substring]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-dns-spoof
      spec:
        components:
          env: !named
            SPOOF_MAP: !or ['{"a":"10.0.0.1"}', '{"a":"10.0.0.2"}']
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-cpu-hog
      spec:
        components:
          env: !named
            CPU_CORES: !or ["10", "20"]
            CPU_LOAD: !or ["10", "20"]
            STRESS_IMAGE: !or [a, b]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-cpu-hog-exec
      spec:
        components:
          env: !named
            CHAOS_INJECT_COMMAND: !or [a, b]
            CHAOS_KILL_COMMAND: !or [a, b]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-memory-hog
      spec:
        components:
          env: !named
            MEMORY_CONSUMPTION: !or ["10", "20"]
            NUMBER_OF_WORKERS: !or ["1", "2"]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-io-stress
      spec:
        components:
          env: !named
            FILESYSTEM_UTILIZATION_PERCENTAGE: !or ["10", "20"]
            FILESYSTEM_UTILIZATION_BYTES: !or ["10", "20"]
            NUMBER_OF_WORKERS: !or ["1", "2"]
            VOLUME_MOUNT_PATH: !or [/a, /b]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: disk-fill
      spec:
        components:
          env: !named
            FILL_PERCENTAGE: !or ["10", "20"]
            EPHEMERAL_STORAGE_MEBIBYTES: !or ["10", "20"]
            DATA_BLOCK_SIZE: !or ["10", "20"]
            CONTAINER_PATH: !or [/a, /b]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-autoscaler
      spec:
        components:
          env: !named
            REPLICA_COUNT: !or ["10", "20"]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-http-latency
      spec:
        components:
          env: !named
            LATENCY: !or ["10", "20"]
            TARGET_SERVICE_PORT: !or ["10", "20"]
            PROXY_PORT: !or ["10", "20"]
            TOXICITY: !or ["10", "20"]
            NETWORK_INTERFACE: !or [eth0, eth1]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-http-status-code
      spec:
        components:
          env: !named
            STATUS_CODE: !or ["500", "503"]
            MODIFY_RESPONSE_BODY: !or ["true", "false"]
            RESPONSE_BODY: !or [a, b]
            CONTENT_TYPE: !or [a/b, a/c]
            CONTENT_ENCODING: !or [a, b]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-http-modify-body
      spec:
        components:
          env: !named
            RESPONSE_BODY: !or [a, b]
            CONTENT_TYPE: !or [a/b, a/c]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-http-modify-header
      spec:
        components:
          env: !named
            HEADERS_MAP: !or ['{"a":"b"}', '{"a":"c"}']
            HEADER_MODE: !or [request, response]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: pod-http-reset-peer
      spec:
        components:
          env: !named
            RESET_TIMEOUT: !or ["10", "20"]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: node-cpu-hog
      spec:
        components:
          env: !named
            NODE_CPU_CORE: !or ["10", "20"]
            CPU_LOAD: !or ["10", "20"]
            NODE_LABEL: !or [a=b, a=c]
            NODES_AFFECTED_PERC: !or ["10", "20"]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: node-memory-hog
      spec:
        components:
          env: !named
            MEMORY_CONSUMPTION_PERCENTAGE: !or ["10", "20"]
            MEMORY_CONSUMPTION_MEBIBYTES: !or ["10", "20"]
            TARGET_NODES: !or [a, b]
            NODES_AFFECTED_PERC: !or ["10", "20"]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: node-io-stress
      spec:
        components:
          env: !named
            CPU: !or ["10", "20"]
            VM_WORKERS: !or ["10", "20"]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: node-drain
      spec:
        components:
          env: !named
            TARGET_NODE: !or [a, b]
            NODE_LABEL: !or [a=b, a=c]
---
apiVersion: litmuschaos.io/v1alpha1
kind: ChaosEngine
spec:
  appinfo: {applabel: app=a}
  experiments:
    - name: kafka-broker-pod-failure
      spec:
        components:
          env: !named
            KAFKA_NAMESPACE: !or [a, b]
            KAFKA_LABEL: !or [a=b, a=c]
            KAFKA_KIND: !or [a, b]
            KAFKA_LIVENESS_STREAM: !or [disable, enable]
            KAFKA_SERVICE: !or [a, b]
            ZOOKEEPER_LABEL: !or [a, b]
---
apiVersion: argoproj.io/v1alpha1
kind: CronWorkflow
spec:
  schedules: !or [["1 * * * *"], ["2 * * * *"]]
  timezone: !or [UTC, Europe/Berlin]
  concurrencyPolicy: !or [Forbid, Replace]
  startingDeadlineSeconds: !or [1, 2]
  suspend: !or [false, true]
  successfulJobsHistoryLimit: !or [1, 2]
  workflowSpec:
    entrypoint: !or [main, kill]
    onExit: !or [kill, rest]
    activeDeadlineSeconds: !or [1, 2]
    parallelism: !or [1, 2]
    serviceAccountName: !or [a, b]
    podGC: !or [{a: b}, {a: c}]
    arguments: {parameters: [{name: wait, value: !or ["5", "6"]}]}
    templates:
      - name: main
        steps:
          - - name: !or [a, b]
              template: !or [kill, rest]
              arguments: {parameters: [{name: app, value: !or [a, b]}]}
              when: !or [a, b]
              withItems: !or [[a], [b]]
              continueOn: !or [{failed: true}, {error: true}]
          - - {name: graph, template: graph}
      - name: graph
        dag:
          tasks:
            - {name: rest, template: rest}
            - {name: apply, template: apply, dependencies: !or [[rest], []], depends: !or [a, b]}
            - {name: own, template: own}
      - {name: rest, suspend: {duration: !or ["{{workflow.parameters.wait}}", "7"]}}
      - {name: own, container: {image: !or [a, b]}, script: {source: !or [a, b]}}
      - name: kill
        retryStrategy: {limit: !or [1, 2]}
        inputs:
          parameters: [{name: app, default: !or [c, d]}]
          artifacts:
            - name: !or [a, b]
              path: !or [/tmp/a, /tmp/b]
              http: {url: !or [a, b]}
              raw:
                data: !or
                  - '{kind: ChaosEngine, spec: {appinfo: {applabel: "app={{inputs.parameters.app}}"}, experiments: [{name: pod-delete}]}}'
                  - '{kind: ChaosEngine, spec: {appinfo: {applabel: "app={{inputs.parameters.app}}"}, experiments: [{name: pod-cpu-hog}]}}'
        container: {image: litmuschaos/litmus-checker, args: !or [[a], [b]]}
      - name: apply
        resource:
          action: !or [create, delete]
          successCondition: !or [a, b]
          manifest: !or
            - "{kind: ChaosEngine, spec: {experiments: [{name: node-drain}]}}"
            - "{kind: ChaosEngine, spec: {experiments: [{name: node-drain}], unheardOf: x}}"
