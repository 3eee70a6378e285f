name: Prepare Debian
description: Installs what the system tests and the release need in a container of Debian 12.
runs:
  using: composite
  steps:
    - run: bash .ci/install-packages && apt-get install -qy ca-certificates bzip2
      shell: bash
    - uses: mamba-org/setup-micromamba@v2
    # The checkout belongs to the runner's user, but the container runs as root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
