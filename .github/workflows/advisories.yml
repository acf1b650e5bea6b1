# An advisory can appear without any change here, so the check runs daily as well as for changed dependencies.
name: advisories

on:
  schedule:
    - cron: "17 5 * * *"
  pull_request:
    paths: ["**/Cargo.lock", deny.toml]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check the lock files
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          cargo install --locked --debug cargo-deny@0.19.0
          cargo xtask long advisories
