# The fields of Chaos Mesh 2.8. Those that all kinds have are in the first documents.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: !or [a, b]
  namespace: !or [a, b]
  labels: !or [{a: b}, {a: c}]
  uid: !or [a, b]
  annotations: {experiment.chaos-mesh.org/pause: !or ["false", "true"], note: !or [a, b]}
spec:
  action: !or [pod-kill, pod-failure]
  gracePeriod: !or [1, 2]
  mode: !or [fixed, fixed-percent]
  value: !or ["2", "3"]
  remoteCluster: !or [a, b]
  selector:
    labelSelectors: !or [{app: a}, {app: b}]
    expressionSelectors: [{key: !or [tier, zone], operator: !or [In, NotIn], values: !or [[a], [b]]}]
    annotationSelectors: !or [{a: b}, {a: c}]
    nodeSelectors: !or [{zone: a}, {zone: b}]
    nodes: !or [[a], [b]]
    podPhaseSelectors: !or [[Running], [Pending]]
status: !or [{a: b}, {a: c}]
---
kind: PodChaos
spec:
  action: !or [container-kill, unheard-of]
  containerNames: !or [[a], [a, b]]
  gracePeriod: !or [0, 2]
  mode: !or [all, random-max-percent]
  value: !or ["2", "3"]
  selector: {namespaces: !or [[a], [b]], fieldSelectors: {spec.nodeName: !or [a, b], status.phase: !or [a, b]}}
---
kind: PodChaos
spec:
  action: pod-failure
  duration: !or [10s, 20s]
  mode: !or [one, unheard-of]
  scheduler: {cron: !or ["@every 10m", "@every 20m"]}
  selector: {pods: !or [{a: [b]}, {a: [c]}], labelSelectors: !or [{app: a}, {app: b}], namespaces: !or [[a], [b]]}
---
kind: NetworkChaos
spec:
  action: !or [netem, partition]
  direction: !or [to, from]
  device: !or [eth0, eth1]
  targetDevice: !or [eth0, eth1]
  externalTargets: !or [[a.example], [b.example]]
  partitionBehavior: !or [drop, reject]
  delay:
    latency: !or [1s, 2s]
    jitter: !or [1ms, 2ms]
    correlation: !or ["0", "25"]
    reorder: {reorder: !or ["1", "2"], correlation: !or ["0", "25"], gap: !or [0, 5]}
  loss: {loss: !or ["1", "2"], correlation: !or ["0", "25"]}
  duplicate: {duplicate: !or ["1", "2"], correlation: !or ["0", "25"]}
  corrupt: {corrupt: !or ["1", "2"], correlation: !or ["0", "25"]}
  rate: {rate: !or [1mbit, 2mbit]}
  bandwidth: {rate: !or [1mbps, 2mbps]}
  target:
    mode: !or [all, one]
    value: !or ["1", "2"]
    selector:
      namespaces: !or [[a], [a, b]]
      labelSelectors: !or [{app: a}, {app: b}]
      pods: !or [{a: [b]}, {a: [c]}]
      nodes: !or [[a], [b]]
---
kind: NetworkChaos
spec:
  action: bandwidth
  bandwidth:
    {rate: !or [1mbps, 2mbps], limit: !or [1, 2], buffer: !or [1, 2], peakrate: !or [1, 2], minburst: !or [1, 2]}
  delay: {latency: !or [1s, 2s]}
---
kind: NetworkChaos
spec: {action: partition, direction: !or [both, unheard-of], partitionBehavior: !or [drop, reject]}
---
kind: StressChaos
spec:
  stressors:
    cpu: {workers: !or [1, 2], load: !or [10, 20], options: !or [[a], [b]]}
    memory: {workers: !or [1, 2], size: !or [64MB, 25%], oomScoreAdj: !or [0, 5], options: !or [[a], [b]]}
---
kind: StressChaos
spec: {stressngStressors: !or [--cpu 1, --cpu 1 --sock 2], stressors: {cpu: {workers: !or [1, 2]}}}
---
kind: HTTPChaos
spec:
  target: !or [Response, Request]
  port: !or [80, 81]
  path: !or [/a, /b]
  method: !or [GET, PUT]
  code: !or [200, 201]
  request_headers: !or [{a: b}, {a: c}]
  response_headers: !or [{a: b}, {a: c}]
  abort: !or [true, false]
  delay: !or [1s, 2s]
  tls: {secretName: !or [a, b]}
  replace:
    path: !or [/a, /b]
    method: !or [GET, PUT]
    queries: !or [{a: b}, {a: c}]
    code: !or [500, 503]
    body: !or [eA==, eQ==]
    headers: !or [{a: b}, {a: c}]
---
kind: HTTPChaos
spec:
  target: Request
  port: 80
  code: !or [200, 201]
  patch:
    body: {type: !or [JSON, XML], value: !or ['{"a": 1}', '{"a": 2}']}
    queries: !or [[[a, b]], [[a, c]]]
    headers: !or [[[a, b]], [[a, c]]]
---
kind: DNSChaos
spec: {action: !or [error, random], patterns: !or [["*"], [b.example]]}
---
kind: IOChaos
spec: {action: !or [latency, fault], delay: !or [1s, 2s], volumePath: !or [/a, /b]}
---
kind: PhysicalMachineChaos
spec:
  action: !or [stress-cpu, stress-mem]
  uid: !or [a, b]
  mode: !or [fixed, fixed-percent]
  value: !or ["2", "3"]
  duration: !or [10s, 20s]
  selector:
    namespaces: !or [[a], [b]]
    labelSelectors: !or [{a: b}, {a: c}]
    annotationSelectors: !or [{a: b}, {a: c}]
    fieldSelectors: !or [{a: b}, {a: c}]
    expressionSelectors: !or [[{key: a}], [{key: b}]]
  stress-cpu: {load: !or [10, 20], workers: !or [1, 2], options: !or [[a], [b]]}
---
kind: PhysicalMachineChaos
spec:
  action: stress-mem
  selector: {physicalMachines: !or [{a: [b]}, {a: [c]}]}
  stress-mem: {size: !or [64MB, 65MB], options: !or [[a], [b]]}
---
kind: PhysicalMachineChaos
spec:
  action: disk-fill
  address: !or [[a:1], [b:1]]
  disk-fill: {size: !or [1G, 2G], path: !or [/a/b, /a/c], fill-by-fallocate: !or [true, false]}
---
kind: PhysicalMachineChaos
spec:
  action: disk-write-payload
  disk-write-payload: {size: !or [1G, 2G], path: !or [/a/b, /c/b], payload-process-num: !or [1, 2]}
---
kind: PhysicalMachineChaos
spec:
  action: network-delay
  network-delay:
    latency: !or [1s, 2s]
    jitter: !or [1ms, 2ms]
    correlation: !or ["0", "25"]
    device: !or [eth0, eth1]
    source-port: !or ["1", "2"]
    egress-port: !or ["1", "2"]
    ip-address: !or [10.0.0.1, 10.0.0.2]
    ip-protocol: !or [tcp, udp]
    hostname: !or [a, b]
    accept-tcp-flags: !or [a, b]
---
kind: PhysicalMachineChaos
spec: {action: network-loss, network-loss: {percent: !or ["1", "2"], correlation: !or ["0", "25"]}}
---
kind: PhysicalMachineChaos
spec: {action: network-corrupt, network-corrupt: {percent: !or ["1", "2"]}}
---
kind: PhysicalMachineChaos
spec: {action: network-partition, network-partition: {direction: !or [to, from], hostname: !or [a, b]}}
---
kind: PhysicalMachineChaos
spec: {action: network-bandwidth, network-bandwidth: {rate: !or [1mbps, 2mbps], limit: !or [1, 2], device: !or [a, b]}}
---
kind: PhysicalMachineChaos
spec: {action: network-down, network-down: {device: !or [eth0, eth1], duration: !or [1s, 2s]}}
---
kind: PhysicalMachineChaos
spec:
  action: network-dns
  network-dns: {dns-server: !or [a, b], dns-ip: !or [10.0.0.1, 10.0.0.2], dns-domain-name: !or [a, b]}
---
kind: PhysicalMachineChaos
spec: {action: process, process: {process: !or [a, b], signal: !or [9, 99], recoverCmd: !or [a, b]}}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: Schedule
spec:
  schedule: !or ["1 * * * *", "2 * * * *"]
  startingDeadlineSeconds: !or [1, 2]
  concurrencyPolicy: !or [Forbid, Allow]
  historyLimit: !or [1, 2]
  type: !or [PodChaos, DNSChaos]
  podChaos: {action: !or [pod-kill, pod-failure]}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: Workflow
spec:
  entry: !or [all, both]
  templates:
    - {name: all, templateType: !or [Serial, Parallel], deadline: !or [1h, 35s], children: !or [[rest, both, again, task], [both]]}
    - {name: both, templateType: Parallel, children: [pause, check]}
    - {name: rest, templateType: Suspend, deadline: !or [1s, 2s]}
    - {name: pause, templateType: PodChaos, deadline: !or [30s, 31s], podChaos: {action: pod-failure}}
    - name: again
      templateType: Schedule
      deadline: !or [30s, 31s]
      schedule:
        schedule: !or ["@every 5s", "@every 6s"]
        startingDeadlineSeconds: !or [1, 2]
        concurrencyPolicy: !or [Forbid, Allow]
        historyLimit: !or [1, 2]
        type: PodChaos
        podChaos: {action: pod-kill}
    - name: check
      templateType: StatusCheck
      deadline: !or [30s, 40s]
      abortWithStatusCheck: !or [true, false]
      statusCheck:
        mode: !or [Continuous, Synchronous]
        type: !or [HTTP, TCP]
        duration: !or [1s, 2s]
        timeoutSeconds: !or [1, 2]
        intervalSeconds: !or [1, 2]
        failureThreshold: !or [1, 2]
        successThreshold: !or [1, 2]
        recordsHistoryLimit: !or [1, 2]
        http:
          url: !or ["http://a/", "http://b/"]
          method: !or [POST, GET]
          headers: !or [{a: [b]}, {a: [b, c]}]
          body: !or [a, b]
          criteria: {statusCode: !or ["200", 200-204]}
    - name: task
      templateType: Task
      task: {container: !or [{image: a}, {image: b}]}
      conditionalBranches: [{target: !or [rest, pause], expression: !or [a, b]}]
