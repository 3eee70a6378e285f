# Loads the dashboards in Grafana's own image, which the suites of .ci/suites cannot install.
name: grafana
on:
  pull_request:
    paths: ["grafana/**", ".github/workflows/grafana.yaml"]
  push:
    branches: [main]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  provisioning:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    strategy:
      fail-fast: false
      matrix:
        grafana: ["11.6.0", "12.4.10", "13.2.3"]
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v7
      - name: Start Grafana with the files where docs/guides/cluster.md puts them
        run: >-
          docker run --detach --name grafana --publish 127.0.0.1:3000:3000
          --volume "$PWD/grafana/provisioning/dashboards:/etc/grafana/provisioning/dashboards:ro"
          --volume "$PWD/grafana/provisioning/datasources:/etc/grafana/provisioning/datasources:ro"
          --volume "$PWD/grafana/dashboards:/etc/raftchaos/monitoring/dashboards:ro"
          grafana/grafana:${{ matrix.grafana }}
      - name: Check that it has the data source, and every panel with its queries
        run: |
          get() {
            curl --fail --silent --show-error --max-time 10 --retry 30 --retry-delay 2 --retry-all-errors \
              --user admin:admin --output answer.json "http://127.0.0.1:3000/api/$1"
          }
          get datasources/uid/raftchaos-prometheus
          panels='[.panels[] | ., .panels[]? | [.title, .type, .targets[]?.expr]]'
          for file in grafana/dashboards/*.json; do
            get "dashboards/uid/$(jq --raw-output .uid "$file")"
            jq "$panels" "$file" > expected.json
            jq ".dashboard | $panels" answer.json | diff expected.json -
          done
      - if: failure()
        run: docker logs grafana
