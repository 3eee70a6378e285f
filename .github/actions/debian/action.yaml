name: Prepare Debian
description: Installs what the system tests and the release need in a container of Debian 12.
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - run: bash .ci/install-packages && apt-get install -qy ca-certificates bzip2
      shell: bash
    - uses: mamba-org/setup-micromamba@v3
    # Debian 12 has Python 3.11, and the builds of setup-python are for Ubuntu. The tests also run this Python as other users.
    - run: |
        micromamba create --yes --prefix /opt/python --channel conda-forge "python=$(cat .python-version)" pip
        ln -s /opt/python/bin/python3 /usr/local/bin/
      shell: bash
    # The checkout belongs to the runner's user, but the container runs as root. The tests have a home of their own.
    - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    # In cgroup v2, a group that holds processes cannot pass controllers on to its children. The container's root is such a group.
    - run: |
        cd /sys/fs/cgroup
        mkdir init
        mapfile -t pids < cgroup.procs
        for pid in "${pids[@]}"; do echo "$pid" > init/cgroup.procs || [ ! -e "/proc/$pid" ]; done
        echo "+cpu +io +memory +pids" > cgroup.subtree_control
      shell: bash
