name: Advisories
on:
  pull_request:
    paths: [Cargo.lock, deny.toml, ui/package-lock.json]
  schedule:
    - cron: "17 5 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-deny
      - run: cargo deny --locked check advisories
      - run: npm --prefix ui audit --omit dev
        if: ${{ !cancelled() }}
