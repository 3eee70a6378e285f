# Every step calls make or .ci/run, so a failure can be reproduced with the same command on a laptop.
name: tests
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: tests-${{ github.ref }}
  cancel-in-progress: true
jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: astral-sh/setup-uv@v10.0.1
      - run: make lint docs

  unit:
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: astral-sh/setup-uv@v10.0.1
      - run: make coverage
      - uses: actions/upload-artifact@v7
        with:
          name: coverage
          path: build/coverage

  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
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
      - uses: ./.github/actions/debian
      - run: bash .ci/run
