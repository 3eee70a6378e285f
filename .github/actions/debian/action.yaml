name: Prepare Debian
description: Installs what the system tests and the release need in a container of Debian 12.
runs:
  using: composite
  steps:
    # Some clients that the tests install need a newer Node.js than Debian 12 has.
    - uses: actions/setup-node@v7
      with:
        node-version: 20
    - run: bash .ci/install-packages && apt-get install -qy ca-certificates bzip2
      shell: bash
    - uses: mamba-org/setup-micromamba@v3
    # The checkout belongs to the runner's user, but the container runs as root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    # In cgroup v2, a group that holds processes cannot pass controllers on to its children. The container's root is such a group.
    - run: |
        cd /sys/fs/cgroup
        mkdir init
        mapfile -t pids < cgroup.procs
        for pid in "${pids[@]}"; do echo "$pid" > init/cgroup.procs || [ ! -e "/proc/$pid" ]; done
        echo "+cpu +io +memory +pids" > cgroup.subtree_control
      shell: bash
