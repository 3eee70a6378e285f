# Resources of Chaos Mesh, with the fields that published ones have.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata: {name: grey-failure}
spec:
  action: partition
  partition: {dropPercent: "40"}
  mode: one
  direction: from
  scope: node
  includeHost: true
  selector: {namespaces: [stores], labelSelectors: {app: ledger}}
  duration: 5m
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata: {name: refused, namespace: chaos}
spec:
  action: partition
  partitionBehavior: reject
  mode: all
  selector: {namespaces: [shop], labelSelectors: {app: web}}
  direction: to
  externalTargets: [192.0.2.7, "https://pay.example.com:443"]
  duration: 30s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata: {name: everything-at-once}
spec:
  action: netem
  mode: fixed-percent
  value: "50"
  selector: {labelSelectors: {"app.kubernetes.io/component": store}}
  delay: {latency: 90ms, correlation: "25", jitter: 90ms, reorder: {reorder: "5", correlation: "50", gap: 5}}
  loss: {loss: "25", correlation: "25"}
  duplicate: {duplicate: "10", correlation: "0"}
  corrupt: {corrupt: "3"}
  direction: to
  target: {mode: all, selector: {labelSelectors: {"app.kubernetes.io/component": store}}}
  duration: 10s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata: {name: narrow-link}
spec:
  action: bandwidth
  mode: all
  selector: {namespaces: [queue]}
  bandwidth: {rate: 1mbps, limit: 20971520, buffer: 10000, peakrate: 1000000, minburst: 1000000}
  target: {mode: all, selector: {namespaces: [queue]}}
  direction: both
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata: {name: only-some-pods}
spec:
  action: delay
  mode: all
  selector:
    namespaces: [shop]
    pods: {shop: [web-0, web-1]}
    expressionSelectors: [{key: tier, operator: In, values: [front]}]
    annotationSelectors: {chaos: "yes"}
    podPhaseSelectors: [Running]
    labelSelectors: {app: web}
  delay: {latency: 10ms, correlation: "100", jitter: 0ms}
  duration: 12s
  remoteCluster: west
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata: {name: named-pods}
spec:
  action: pod-failure
  mode: all
  selector: {pods: {shop: [cart-0]}}
  duration: 1m
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata: {name: every-two-minutes, namespace: chaos}
spec:
  action: pod-kill
  mode: random-max-percent
  value: "30"
  selector: {namespaces: [shop], labelSelectors: {app: web}}
  gracePeriod: 0
  scheduler: {cron: "@every 2m"}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata: {name: one-container}
spec:
  action: container-kill
  mode: one
  containerNames: [proxy, logger]
  selector: {labelSelectors: {app: web}}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata: {name: a-machine-dies}
spec:
  action: pod-kill
  mode: all
  selector: {namespaces: [shop, jobs], fieldSelectors: {spec.nodeName: worker-1}, nodes: [worker-1], nodeSelectors: {zone: a}}
  duration: 5m
---
apiVersion: chaos-mesh.org/v1alpha1
kind: StressChaos
metadata: {name: busy}
spec:
  mode: one
  selector: {labelSelectors: {app: web}}
  stressors:
    memory: {workers: 4, size: 256MB, options: [""], oomScoreAdj: -1000}
    cpu: {workers: 2, load: 50, options: ["--cpu 2", "--timeout 600"]}
  stressngStressors: ""
  containerNames: [web]
  duration: 30s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: StressChaos
metadata: {name: free-form}
spec:
  mode: all
  selector: {labelSelectors: {app: web}}
  stressngStressors: "--cpu 2 --cpu-load 80 --vm 1 --vm-bytes 50%"
  duration: 30s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: StressChaos
metadata: {name: half-of-the-memory}
spec:
  mode: one
  selector: {labelSelectors: {app: web}}
  stressors: {memory: {workers: 2, size: 50%}}
  duration: 45s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: HTTPChaos
metadata: {name: aborted}
spec:
  mode: all
  selector: {labelSelectors: {app: web}}
  target: Request
  port: 80
  method: GET
  path: /api
  abort: true
  duration: 5m
  scheduler: {cron: "@every 10m"}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: HTTPChaos
metadata: {name: rewritten}
spec:
  mode: all
  selector: {labelSelectors: {app: web}}
  target: Request
  port: 8080
  path: /api/*
  code: 200
  request_headers: {X-Canary: "1"}
  response_headers: {Server: nginx}
  delay: 10s
  replace: {path: /api/v2/, method: DELETE, queries: {id: "7"}, headers: {X-Who: nobody}}
  patch: {headers: [[Token, one], [Token, two]], body: {type: JSON, value: '{"id": 7}'}, queries: [[page, "2"]]}
  duration: 5m
---
apiVersion: chaos-mesh.org/v1alpha1
kind: HTTPChaos
metadata: {name: answers-changed}
spec:
  mode: one
  selector: {namespaces: [shop], labelSelectors: {app: web}}
  target: Response
  port: 80
  path: "*"
  replace: {code: 404, body: eyJvayI6IGZhbHNlfQ==, headers: {Set-Cookie: "a=b"}}
  tls: {secretName: keys, secretNamespace: shop, certificateName: crt, privateKeyName: key}
  duration: 30s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: DNSChaos
metadata: {name: names-fail}
spec:
  action: random
  mode: all
  patterns: [example.com, "chaos-mesh.*", "github.?om"]
  selector: {namespaces: [busybox]}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: DNSChaos
metadata: {name: names-fixed}
spec:
  action: static
  mode: all
  domainIpMapping: ["pay.example.com=192.0.2.10", "ipv6.example.com=2001:db8::10"]
  selector: {labelSelectors: {app: web}}
  duration: 50s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: TimeChaos
metadata: {name: ten-minutes-back}
spec:
  mode: one
  selector: {labelSelectors: {app: web}}
  timeOffset: "-10m100ns"
  clockIds: [CLOCK_REALTIME]
  duration: 30s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: IOChaos
metadata: {name: slow-disk}
spec:
  action: latency
  mode: one
  selector: {labelSelectors: {app: store}}
  volumePath: /var/run/store
  path: /var/run/store/**/*
  delay: 100ms
  percent: 50
  duration: 400s
---
apiVersion: pingcap.com/v1alpha1
kind: NetworkChaos
metadata: {name: before-2020}
spec:
  action: loss
  mode: one
  selector: {labelSelectors: {app: store}}
  loss: {loss: "25", correlation: "0"}
  duration: 10s
  scheduler: {cron: "@every 15s"}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: JVMChaos
metadata: {name: returns}
spec:
  action: return
  class: Main
  method: total
  value: "9999"
  port: 9277
  mode: all
  selector: {namespaces: [shop]}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: KernelChaos
metadata: {name: mount-fails}
spec:
  mode: one
  selector: {namespaces: [shop]}
  failKernRequest: {callchain: [{funcname: __x64_sys_mount}], failtype: 0}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: AWSChaos
metadata: {name: machine-stops}
spec: {action: ec2-stop, secretName: aws, awsRegion: us-east-2, ec2Instance: i-0123, duration: 5m}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: BlockChaos
metadata: {name: slow-volume}
spec:
  action: delay
  mode: all
  selector: {labelSelectors: {app: store}}
  volumeName: data
  delay: {latency: 1s}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PhysicalMachineChaos
metadata: {name: machine-slow}
spec:
  action: network-delay
  mode: one
  selector: {physicalMachines: {default: [worker-1]}}
  network-delay: {device: ens33, ip-address: 192.0.2.3, latency: 1000ms, jitter: 10ms, egress-port: "80,8001:8010", ip-protocol: tcp}
  duration: 10m
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PhysicalMachineChaos
metadata: {name: machine-cut-off}
spec:
  action: network-partition
  address: ["http://10.0.0.5:31767"]
  network-partition: {ip-address: 10.0.0.6, device: eth0, direction: to, accept-tcp-flags: "SYN,ACK SYN,ACK"}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PhysicalMachineChaos
metadata: {name: program-stops}
spec:
  action: process
  mode: all
  selector: {labelSelectors: {arch: amd64}}
  process: {process: nginx, signal: 19}
  duration: 1m
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PhysicalMachineChaos
metadata: {name: program-killed}
spec:
  action: process
  mode: fixed
  value: "2"
  selector: {labelSelectors: {arch: amd64}}
  process: {process: "4711", signal: 9}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PhysicalMachineChaos
metadata: {name: machine-clock}
spec:
  action: clock
  mode: all
  clock: {pid: 7, time-offset: "-1h", clock-ids-slice: CLOCK_REALTIME}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PhysicalMachineChaos
metadata: {name: machine-disk}
spec:
  action: disk-fill
  mode: all
  selector: {namespaces: [default]}
  disk-fill: {path: /data/filler, size: 1M, fill-by-fallocate: true}
  duration: 5m
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PhysicalMachineChaos
metadata: {name: machine-http}
spec:
  action: http-delay
  mode: all
  http-delay: {proxy_ports: [80], target: Request, port: 80, path: /api, method: GET, delay: 2s}
  duration: 5m
---
apiVersion: chaos-mesh.org/v1alpha1
kind: Schedule
metadata: {name: every-hour}
spec:
  schedule: "5 * * * *"
  historyLimit: 2
  concurrencyPolicy: Allow
  startingDeadlineSeconds: 30
  type: NetworkChaos
  networkChaos:
    action: delay
    mode: one
    selector: {namespaces: [default], labelSelectors: {app: web}}
    delay: {latency: 10ms, correlation: "100", jitter: 0ms}
    duration: 12s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: Schedule
metadata: {name: nightly-workflow}
spec:
  schedule: "@every 50s"
  type: Workflow
  workflow:
    entry: all
    templates:
      - {name: all, templateType: Serial, deadline: 4m, children: [kill]}
      - name: kill
        templateType: PodChaos
        deadline: 40s
        podChaos: {action: pod-kill, mode: one, selector: {labelSelectors: {app: web}}}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: StatusCheck
metadata: {name: alive}
spec:
  mode: Continuous
  type: HTTP
  intervalSeconds: 3
  timeoutSeconds: 2
  successThreshold: 1
  failureThreshold: 3
  http: {url: "http://shop.example.com:8080/health", method: GET, headers: {X-Check: ["1"]}, criteria: {statusCode: 200-299}}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: Workflow
metadata: {name: kills-repeated}
spec:
  entry: both
  templates:
    - {name: both, templateType: Parallel, deadline: 240s, children: [load, kills, check]}
    - name: load
      templateType: StressChaos
      deadline: 20s
      stressChaos: {mode: one, selector: {labelSelectors: {app: web}}, stressors: {cpu: {workers: 1, load: 20}}}
    - name: kills
      templateType: Schedule
      deadline: 40s
      schedule:
        schedule: "@every 10s"
        type: PodChaos
        podChaos: {action: pod-kill, mode: one, selector: {labelSelectors: {app: web}}}
    - name: check
      templateType: StatusCheck
      deadline: 20s
      abortWithStatusCheck: true
      statusCheck: {mode: Continuous, type: HTTP, http: {url: "http://192.0.2.1", method: GET, criteria: {statusCode: "200"}}}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: Workflow
metadata: {name: old-names}
spec:
  entry: start
  templates:
    - {name: start, template_type: Serial, duration: 120s, tasks: [wait, slow]}
    - {name: wait, template_type: Suspend, duration: 10s}
    - name: slow
      template_type: NetworkChaos
      duration: 10s
      network_chaos:
        {direction: to, action: delay, mode: all, selector: {labelSelectors: {app: web}}, delay: {latency: 90ms}}
---
apiVersion: chaos-mesh.org/v1alpha1
kind: Workflow
metadata: {name: conditional}
spec:
  entry: ask
  templates:
    - name: ask
      templateType: Task
      task: {container: {name: main, image: busybox, command: [sh, -c, exit 1]}}
      conditionalBranches: [{target: slow, expression: exitCode == 0}]
    - name: slow
      templateType: NetworkChaos
      deadline: 20s
      networkChaos: {action: delay, mode: all, selector: {labelSelectors: {app: web}}, delay: {latency: 90ms}}
