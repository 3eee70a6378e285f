# The fields of the Chaos Toolkit 1, and the arguments of the functions of its extensions that have an equivalent.
version: !or [1.0.0, 2.0.0]
title: !or [a, b]
description: !or [a, b]
tags: !or [[a], [b]]
contributions: !or [{a: high}, {a: low}]
extensions: !or [[a], [b]]
secrets: !or [{a: {b: c}}, {a: {b: d}}]
dry: !or [a, b]
configuration:
  plain: !or [a, b]
  outer: {type: env, key: !or [NOT_SET_A, NOT_SET_B], default: !or [a, b], env_var_type: !or [str, int]}
  asked: {type: probe, name: !or [a, b], provider: !or [{a: b}, {a: c}]}
runtime:
  rollbacks: {strategy: !or [always, never]}
  hypothesis: {strategy: !or [continuously, default], frequency: !or [1, 2], fail_fast: !or [true, false]}
controls:
  - {name: !or [a, b], provider: {type: python, module: !or [a, b]}}
  - name: !or [a, b]
    provider:
      type: python
      module: chaosaddons.controls.safeguards
      arguments:
        probes:
          - {name: safe, frequency: !or [1, 2], background: !or [true, false], tolerance: 200, provider: {type: http, url: "http://c/"}}
steady-state-hypothesis:
  title: !or [a, b]
  controls: !or [[a], [b]]
  probes:
    - type: !or [probe, action]
      name: !or [a, b]
      tolerance: !or [200, [200, 201]]
      pauses: {before: !or [1, 2], after: !or [1, 2]}
      controls: !or [[a], [b]]
      provider:
        type: !or [http, python]
        url: !or ["http://a/${plain}/${outer}", "http://b/"]
        method: !or [POST, PUT]
        headers: !or [{a: b}, {a: c}]
        arguments: !or [{a: b}, {a: c}]
        timeout: !or [[1, 2], [2, 2]]
        verify_tls: !or [true, false]
        max_retries: !or [0, 2]
        expected_status: !or [200, 201]
        secrets: !or [[a], [b]]
    - {ref: !or [later, unheard-of], type: probe, tolerance: !or [200, 201]}
method:
  - type: !or [action, unheard-of]
    name: !or [a, b]
    background: !or [false, true]
    pauses: {before: !or [1, 2], after: !or [1, 2]}
    dry: !or [a, b]
    provider: {type: process, path: !or [stress, stress-ng], arguments: !or [--vm 2 -t 20, --vm 2 -t 20 --io 1], timeout: !or [1, 2]}
  - {name: stop, provider: {type: process, path: docker, arguments: !or [pause a, pause a && reboot]}}
  - {type: probe, name: later, tolerance: !or [200, 204], provider: {type: http, url: "http://d/"}}
rollbacks:
  - name: !or [a, b]
    background: !or [false, true]
    pauses: {before: !or [1, 2]}
    provider: {type: http, url: !or ["http://a/", "http://b/"]}
---
steady-state-hypothesis:
  probes:
    - tolerance: {type: !or [regex, probe], target: !or [body, headers], pattern: !or [a, b]}
      provider: {type: http, url: "http://a/"}
    - tolerance: {type: jsonpath, target: !or [body, headers], path: !or [$.a, $.b], expect: !or [1, 2], count: !or [1, 2]}
      provider: {type: http, url: "http://b/"}
    - tolerance: {type: range, target: !or [status, body], range: !or [[200, 204], [200, 205]]}
      provider: {type: http, url: "http://c/"}
    - tolerance: {type: probe, name: !or [a, b], provider: !or [{a: b}, {a: c}]}
      provider: {type: http, url: "http://d/"}
    - tolerance: {type: regex, target: !or [stdout, stderr], pattern: !or [a, b]}
      provider: {type: process, path: !or [a, b], arguments: !or [[a], [b]], timeout: !or [1, 2]}
    - tolerance: !or [0, 7]
      provider: {type: process, path: curl, arguments: !or ["http://e/", "-L http://e/"]}
method: [{provider: {type: process, path: tc, arguments: !or [qdisc add dev a root netem loss 1%, qdisc add dev a root netem loss 1% 25%]}}]
---
steady-state-hypothesis:
  probes:
    - provider:
        type: python
        module: chaosk8s.probes
        func: pods_in_phase
        arguments:
          label_selector: !or [app=a, app=b]
          phase: !or [Running, Pending]
          ns: !or [a, b]
          raise_on_invalid_phase: !or [true, false]
      tolerance: !or [true, false]
method: [{provider: {type: process, path: pkill, arguments: a}}]
---
steady-state-hypothesis:
  probes:
    - provider:
        type: python
        module: chaosk8s.probes
        func: pods_in_conditions
        arguments:
          label_selector: !or [app=a, app=b]
          conditions: !or [[{type: Ready, status: "True"}], [{type: Ready, status: "False"}]]
      tolerance: true
method: [{provider: {type: process, path: pkill, arguments: a}}]
---
steady-state-hypothesis:
  probes:
    - provider:
        type: python
        module: chaosk8s.probes
        func: count_pods
        arguments:
          label_selector: !or [app=a, app=b]
          ns: !or [a, b]
      tolerance: !or [[1, 3], 2]
method: [{provider: {type: process, path: pkill, arguments: a}}]
---
steady-state-hypothesis:
  probes:
    - provider:
        type: python
        module: chaosk8s.probes
        func: count_min_pods
        arguments:
          label_selector: !or [app=a, app=b]
          min_count: !or [1, 2]
      tolerance: true
method: [{provider: {type: process, path: pkill, arguments: a}}]
---
steady-state-hypothesis:
  probes:
    - provider:
        type: python
        module: chaosk8s.probes
        func: all_pods_healthy
        arguments:
          ns: !or [a, b]
          raise_on_any_unhealthy: !or [true, false]
      tolerance: !or [true, false]
method: [{provider: {type: process, path: pkill, arguments: a}}]
---
steady-state-hypothesis:
  probes:
    - provider:
        type: python
        module: chaosk8s.probes
        func: deployment_fully_available
        arguments:
          name: !or [a, b]
          ns: !or [a, b]
          label_selector: !or [app=a, app=b]
          timeout: !or [1, 2]
          raise_on_not_fully_available: !or [true, false]
      tolerance: true
method: [{provider: {type: process, path: pkill, arguments: a}}]
---
steady-state-hypothesis:
  probes:
    - provider:
        type: python
        module: chaosprometheus.probes
        func: query
        arguments:
          query: !or [a, b]
          when: !or [now, yesterday]
          timeout: !or [1, 2]
          verify_tls: !or [true, false]
      tolerance: {type: jsonpath, path: !or [$.a, $.b], expect: !or [1, 2], count: !or [1, 2]}
method: [{provider: {type: process, path: pkill, arguments: a}}]
---
steady-state-hypothesis:
  probes:
    - provider:
        type: python
        module: chaosprometheus.probes
        func: query_interval
        arguments:
          query: !or [a, b]
          start: !or [1, 2]
          end: !or [1, 2]
          step: !or [1, 2]
      tolerance: {type: range, target: !or [a, b], range: !or [[1, 2], [1, 3]]}
method: [{provider: {type: process, path: pkill, arguments: a}}]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: terminate_pods
      arguments:
        label_selector: !or [app=a, app=b]
        name_pattern: !or [a, b]
        all: !or [false, true]
        rand: !or [false, true]
        mode: !or [fixed, percentage]
        qty: !or [1, 2]
        grace_period: !or [1, 2]
        ns: !or [a, b]
        order: !or [alphabetic, oldest]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: exec_in_pods
      arguments:
        cmd: !or [pkill a, pkill b]
        label_selector: !or [app=a, app=b]
        all: !or [true, false]
        qty: !or [1, 2]
        container_name: !or [a, b]
        request_timeout: !or [1, 2]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: scale_deployment
      arguments:
        name: !or [a, b]
        replicas: !or [1, 2]
        ns: !or [a, b]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: delete_deployment
      arguments:
        name: !or [a, b]
        ns: !or [a, b]
        label_selector: !or [app=a, app=b]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: drain_nodes
      arguments:
        label_selector: !or [app=a, app=b]
        delete_pods_with_local_storage: !or [true, false]
        timeout: !or [1, 2]
        count: !or [1, 2]
    pauses: {after: 5}
  - provider:
      type: python
      module: chaosk8s.actions
      func: uncordon_node
      arguments:
        label_selector: !or [app=a, app=b]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: drain_nodes
      arguments:
        name: !or [a, b]
        pod_label_selector: !or [app=a, app=b]
        pod_namespace: !or [a, b]
        count: !or [1, 2]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: cordon_node
      arguments:
        name: !or [a, b]
        label_selector: !or [app=a, app=b]
    pauses: {after: 5}
  - provider:
      type: python
      module: chaosk8s.actions
      func: uncordon_node
      arguments:
        name: !or [a, b]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: deny_all_ingress
      arguments:
        label_selectors: !or [{app: a}, {app: b}]
        ns: !or [a, b]
    pauses: {after: 5}
  - provider:
      type: python
      module: chaosk8s.actions
      func: remove_deny_all_ingress
      arguments:
        ns: !or [a, b]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: create_custom_object
      arguments:
        group: !or [a, b]
        version: !or [a, b]
        plural: !or [a, b]
        ns: !or [a, b]
        resource_as_yaml_file: !or [a, b]
        resource: {kind: PodChaos, metadata: {name: a}, spec: {action: !or [pod-failure, pod-kill]}}
    pauses: {after: 5}
  - provider:
      type: python
      module: chaosk8s.actions
      func: delete_custom_object
      arguments:
        group: !or [a, b]
        name: !or [a, b]
        ns: !or [a, b]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: add_latency
      arguments:
        name: !or [a, b]
        ns: !or [a, b]
        namespaces_selectors: !or [a, b]
        label_selectors: !or [app=a, app=b]
        annotations_selectors: !or [a=b, a=c]
        mode: !or [fixed, all]
        mode_value: !or [1, 2]
        direction: !or [to, from]
        latency: !or [1s, 2s]
        correlation: !or [0, 25]
        jitter: !or [1ms, 2ms]
        external_targets: !or [a, b]
        target_mode: !or [all, one]
        target_mode_value: !or [1, 2]
        target_namespaces_selectors: !or [a, b]
        target_label_selectors: !or [app=a, app=b]
        target_annotations_selectors: !or [a=b, a=c]
    pauses: {after: 5}
  - provider:
      type: python
      module: chaosk8s.actions
      func: delete_network_fault
      arguments:
        name: !or [a, b]
        ns: !or [a, b]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: set_loss
      arguments:
        loss: !or [1, 2]
        correlation: !or [0, 25]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: reorder_packets
      arguments:
        reorder: !or [1, 2]
        correlation: !or [0, 25]
        gap: !or [0, 5]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: set_bandwidth
      arguments:
        rate: !or [1mbps, 2mbps]
        limit: !or [1, 2]
        buffer: !or [1, 2]
        peakrate: !or [1, 2]
        minburst: !or [1, 2]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: stress_cpu
      arguments:
        workers: !or [1, 2]
        load: !or [1, 2]
        direction: !or [to, from]
        duration: !or [10s, 20s]
        container_names: !or [a, b]
---
method:
  - provider:
      type: python
      module: chaosk8s.actions
      func: stress_memory
      arguments:
        workers: !or [1, 2]
        size: !or [64MB, 65MB]
        oom_score: !or [1, 2]
        time_to_get_to_size: !or [1, 2]
---
method:
  - provider:
      type: python
      module: chaosistio.fault.actions
      func: add_delay_fault
      arguments:
        virtual_service_name: !or [a, b]
        fixed_delay: !or [1s, 2s]
        routes: [{destination: {host: !or [a, b], subset: !or [a, b], port: !or [1, 2]}, weight: !or [1, 2]}]
        percentage: !or [1, 2]
        ns: !or [a, b]
        version: !or [a, b]
    pauses: {after: 5}
  - provider:
      type: python
      module: chaosistio.fault.actions
      func: remove_delay_fault
      arguments:
        routes: [{destination: {host: !or [a, b], subset: !or [a, b], port: !or [1, 2]}, weight: !or [1, 2]}]
        ns: !or [a, b]
---
method:
  - provider:
      type: python
      module: chaosistio.fault.actions
      func: add_abort_fault
      arguments:
        virtual_service_name: !or [a, b]
        http_status: !or [500, 503]
---
method:
  - provider:
      type: python
      module: chaostoxi.actions
      func: create_toxic
      arguments:
        for_proxy: !or [a, b]
        toxic_name: !or [a, b]
        toxic_type: !or [latency, timeout]
        stream: !or [upstream, downstream]
        toxicity: !or [1, 0.5]
        attributes: {latency: !or [1, 2]}
    pauses: {after: 5}
  - provider:
      type: python
      module: chaostoxi.actions
      func: delete_toxic
      arguments:
        for_proxy: !or [a, b]
        toxic_name: !or [a, b]
---
method:
  - provider:
      type: python
      module: chaostoxi.actions
      func: create_slicer_toxic
      arguments:
        for_proxy: !or [a, b]
        average_size: !or [10, 20]
        size_variation: !or [1, 2]
        delay: !or [1, 2]
---
method:
  - provider:
      type: python
      module: chaostoxi.actions
      func: create_proxy
      arguments:
        proxy_name: !or [a, b]
        upstream_host: !or [a, b]
        upstream_port: !or [1, 2]
        listen_host: !or [a, b]
        listen_port: !or [1, 2]
        enabled: !or [true, false]
---
method:
  - provider:
      type: python
      module: chaostoxi.actions
      func: modify_proxy
      arguments:
        proxy_name: !or [a, b]
        listen_address: !or [a, b]
        upstream_address: !or [a, b]
        enabled: !or [false, true]
