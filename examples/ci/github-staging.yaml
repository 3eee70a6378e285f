# Copy to .github/workflows/staging.yaml. The job tests staging with the experiments that are committed in chaos/.
name: staging
on:
  workflow_dispatch:
  schedule: [{cron: "0 3 * * 1"}]
concurrency: staging
jobs:
  table:
    runs-on: self-hosted                # It must reach the peers.
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with: {python-version: "3.15"}
      - run: pip install git+https://HOST/raftchaos.git     # name the repository of raftchaos
      - name: Test every service against its dependencies
        env:
          RAFTCHAOS_PEER: node-1.example:7480,node-2.example:7480,node-3.example:7480
          RAFTCHAOS_TOKEN: ${{ secrets.RAFTCHAOS_TOKEN }}
        run: raftchaos run chaos --report junit.xml --report report.html
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: table
          path: |
            junit.xml
            report.html
