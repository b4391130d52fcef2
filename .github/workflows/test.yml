name: Tests
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 100
    container:
      image: rust:1.100-bookworm
      # The tests create cgroups, namespaces and overlay mounts, which cannot be stacked on the container's own overlay.
      options: --privileged --init --cgroupns=host --shm-size=4g --volume /tmp --volume /var/tmp
    env:
      XDG_CACHE_HOME: /var/cache
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/cache@v5
        with:
          path: |
            /var/cache/floe-lanes/linux-*
            /var/cache/floe-nix
            /var/cache/floe-tools/cargo
          key: tools-${{ hashFiles('tests/lanes/kernel.sh', 'tests/lanes/uml.config', 'nix/get-*') }}
      # A checkout gives the sources new times, so only the dependencies are worth keeping.
      - uses: actions/cache@v5
        with:
          path: |
            /usr/local/cargo/registry
            target/debug/build/*
            !target/debug/build/floe*
          key: cargo-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.github/workflows/test.yml') }}
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: git config --system --add safe.directory "$PWD"
      - run: rustup component add clippy rustfmt
      - run: .ci/run
  nixpkgs-rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    # The rust-version of Cargo.toml.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --system --add safe.directory "$PWD"
      - run: cargo check --locked -p floe
