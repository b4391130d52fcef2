name: Release archives
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  dist:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # The binary needs the glibc of this image, 2.36, or a later one.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: git config --system --add safe.directory "$PWD"
      - run: ./dev dist
      - run: ./dev dist floe-cli
      - uses: actions/upload-artifact@v6
        with:
          name: floe-${{ runner.arch }}
          path: target/archives/
          if-no-files-found: error
  darwin:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: cargo build --locked --release -p floe --no-default-features
      - run: tools/package floe-cli target/release/floe target/archives
      - uses: actions/upload-artifact@v6
        with:
          name: floe-cli-darwin-${{ runner.arch }}
          path: target/archives/
          if-no-files-found: error
