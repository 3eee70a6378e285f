# Runs all suites of .ci/suites every night, before a release, and on request.
name: suites
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_call:
  workflow_dispatch:
permissions:
  contents: read
jobs:
  suite:
    strategy:
      fail-fast: false
      matrix:
        suite:
          [gate, simulations, timing, scans, system, wheel, operator, console, dashboards, vm, image, upgrade, guides, running-system, mutants, verdicts,
           trixie, grafana, prometheus,
           experiments, metrics, objectives, templates, idle-templates, systemd, weaknesses, repaired-shops, applications, advice, queues,
           busy-leader, busy-scans, idle-leader, benchmarks,
           rule-mutants, halves, all-shops, all-busy-scans, all-scans, all-advice, all-experiments]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: debian:12
      # The tests create network namespaces and mounts, and orphaned processes need an init process that reaps them.
      # The overlay mounts of containerd in /tmp cannot lie on the overlay of this container.
      options: --privileged --init --volume /tmp
    env:
      # A container sees no threads of the kernel.
      PYTEST_ADDOPTS: --deselect tests/system/faults/processes/test_selection.py::test_kernel_threads_are_never_selected
    steps:
      # Without git, the checkout would be a plain copy of the files, which the tests of the repository cannot use.
      - run: apt-get update -q && apt-get install -qy git ca-certificates
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The suite `upgrade` builds the previous release.
      - uses: ./.github/actions/debian
      - run: bash .ci/run ${{ matrix.suite }}

  # The cluster that these tests start themselves needs cgroup v1, which hosted runners lack, so this suite uses kind.
  pods:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      RAFTCHAOS_REQUIRE_ALL: "1"
      # test_rights.py reads the audit log, which only the cluster that the tests start themselves has.
      # The image of 0.4.0 is built on Debian 12.
      PYTEST_ADDOPTS: --ignore tests/system/kubernetes/pods/test_rights.py -k 'not release_0_4_0'
      RAFTCHAOS_TEST_KUBECONFIG: ${{ github.workspace }}/kind.yaml
      RAFTCHAOS_TEST_IMPORT_IMAGE: kind load image-archive
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: astral-sh/setup-uv@v10.0.1
      - uses: mamba-org/setup-micromamba@v3
      - uses: helm/kind-action@v1
        with:
          cluster_name: kind
          node_image: kindest/node:v1.34.0
          kubeconfig: kind.yaml
      - run: sudo apt-get update -q && sudo apt-get install -qy nftables conntrack busybox-static prometheus
      - run: make .venv/.ready
      - run: docker build -f deploy/Dockerfile -t raftchaos . && mkdir -p dist && docker save raftchaos -o dist/raftchaos-image.tar
      - run: sudo --preserve-env env "PATH=$PATH" .venv/bin/pytest -v --timeout 600 tests/system/kubernetes/pods

  # The private engine needs cgroup v1 too, so this suite uses the runner's own engine, and the official images.
  compose:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      RAFTCHAOS_REQUIRE_ALL: "1"
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: astral-sh/setup-uv@v10.0.1
      - run: sudo apt-get update -q && sudo apt-get install -qy nftables postgresql libpostgresql-jdbc-java libhikaricp-java
      - run: docker pull python:3.15-slim && docker pull redis:7
      # Some tests run raftchaos as another user.
      - run: chmod o+x ~ && make .venv/.ready
      - run: sudo --preserve-env env "PATH=$PATH" .venv/bin/pytest -v --timeout 600 tests/compose
