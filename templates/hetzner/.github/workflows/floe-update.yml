# Updates the cluster every week. It does nothing until the repository has the secret FLOE_SSH_KEY. See docs/guide/apply.md in floe.
name: Update the cluster
on:
  schedule:
    - cron: "17 3 * * 2"
  workflow_dispatch:
permissions: {}
concurrency:
  group: floe-update
  cancel-in-progress: false
jobs:
  update:
    if: github.event_name == 'schedule' || github.ref_name == github.event.repository.default_branch
    # The runner must reach every host over SSH.
    runs-on: ubuntu-latest
    permissions:
      contents: write # to push flake.lock
    env:
      HAS_KEY: ${{ secrets.FLOE_SSH_KEY != '' }}
    steps:
      - if: env.HAS_KEY != 'true'
        run: echo "::notice::Updates are off until you set the secrets FLOE_SSH_KEY and FLOE_KNOWN_HOSTS."
      - if: env.HAS_KEY == 'true'
        uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # Nix counts the commits
      - if: env.HAS_KEY == 'true'
        uses: cachix/install-nix-action@630ae543ea3a38a9a4166f03376c02c50f408342 # v31.11.0
      - if: env.HAS_KEY == 'true'
        name: Update
        env:
          FLOE_SSH_KEY: ${{ secrets.FLOE_SSH_KEY }}
          FLOE_KNOWN_HOSTS: ${{ secrets.FLOE_KNOWN_HOSTS }}
          UPDATE_LOG: ${{ github.server_url }}/${{ github.repository }}/actions/runs/${{ github.run_id }}
        run: |
          # The runner empties this directory after the job.
          ssh=$(mktemp -d -p "$RUNNER_TEMP")
          printf '%s\n' "${FLOE_KNOWN_HOSTS:?set this secret to the known_hosts lines of all hosts}" >"$ssh/known_hosts"
          (umask 077 && printf '%s\n' "$FLOE_SSH_KEY" >"$ssh/key")
          unset FLOE_SSH_KEY
          export NIX_SSHOPTS="-i $ssh/key -o IdentitiesOnly=yes -o UserKnownHostsFile=$ssh/known_hosts"
          nix shell --inputs-from . floe#floe-cli --command sh floe-update.sh
