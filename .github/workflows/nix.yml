name: Nix
on:
  push:
    branches: [main]
  workflow_dispatch:
permissions:
  contents: read
env:
  CACHIX_NAME: ${{ secrets.CACHIX_NAME }}
  HAS_CACHIX_TOKEN: ${{ secrets.CACHIX_AUTH_TOKEN != '' }}
jobs:
  flake-check:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: cachix/install-nix-action@v31
        with:
          enable_kvm: true
      - if: env.CACHIX_NAME != '' && env.HAS_CACHIX_TOKEN == 'true'
        uses: cachix/cachix-action@v16
        with:
          name: ${{ env.CACHIX_NAME }}
          authToken: ${{ secrets.CACHIX_AUTH_TOKEN }}
          # The disk images of the VMs would fill the cache.
          skipPush: true
      - run: nix flake check --keep-going --max-jobs 2 --print-build-logs
  packages:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: cachix/install-nix-action@v31
      - if: env.CACHIX_NAME != '' && env.HAS_CACHIX_TOKEN == 'true'
        uses: cachix/cachix-action@v16
        with:
          name: ${{ env.CACHIX_NAME }}
          authToken: ${{ secrets.CACHIX_AUTH_TOKEN }}
      - run: nix build --print-build-logs .#default
      - run: nix run --print-build-logs .#floe-cli -- job validate examples/hello.nix
