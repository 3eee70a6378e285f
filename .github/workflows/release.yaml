# Builds and tests the wheel, the source archive, the packages and the image for a tag, and attaches them to a draft release.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  suites:
    uses: ./.github/workflows/suites.yaml

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: debian:12
      # The image is tested in containerd, whose overlay mounts in /tmp cannot lie on the overlay of this container.
      options: --privileged --init --volume /tmp
    steps:
      - run: apt-get update -q && apt-get install -qy git ca-certificates
      - uses: actions/checkout@v7
      - uses: ./.github/actions/debian
      - run: make dist && .venv/bin/pytest -v tests/release
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist

  draft:
    needs: [suites, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --repo "$GITHUB_REPOSITORY"
        env:
          GH_TOKEN: ${{ github.token }}
