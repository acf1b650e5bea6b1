# Runs the gate on pull requests; see CONTRIBUTING.md. It executes their code, so it gets no secrets and cannot write.
name: test

on:
  pull_request:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gate:
    runs-on: ubuntu-24.04
    # Above the gate's own 80 minutes, so that its output names what hangs.
    timeout-minutes: 90
    container:
      # The gate runs as root here, so it can install the Debian packages that it needs.
      image: rust:1.95-bookworm
      # Docker's seccomp profile blocks io_uring, whose buffers are locked memory. Tests kill processes, and an init must
      # reap the orphans. The volume puts their data on the runner's file system instead of an overlay.
      options: --security-opt seccomp=unconfined --ulimit memlock=-1 --ulimit nofile=65536 --init --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Run the gate
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          bash .ci/run
