# Publishes the files of `cargo xtask release` and one image for a version tag; see docs/packages.md#releases.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        # Native runners, because packaging and profile-guided optimisation run the binary.
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    container:
      # The binary must link against Debian 12's glibc, which is older than the runner's.
      image: rust:1.95-bookworm
      # buildah mounts file systems, and the training run of profile-guided optimisation uses io_uring.
      options: --privileged --ulimit memlock=-1
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the tools
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends buildah ca-certificates python3-venv
          rustup component add llvm-tools
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Build
        run: cargo xtask release --pgo --tag "$GITHUB_REF_NAME"
      - name: Try the tarball
        env:
          ARCHITECTURE: ${{ matrix.architecture }}
        run: |
          mkdir "$RUNNER_TEMP/trial"
          tar -xf target/downloads/evenkeel-*-linux-"$ARCHITECTURE".tar.gz --strip-components=1 -C "$RUNNER_TEMP/trial"
          cd "$RUNNER_TEMP/trial"
          bin/evenkeel dev --demo
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          path: target/downloads
          if-no-files-found: error
          overwrite: true

  # Only this job can write, and it compiles nothing.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    container:
      image: debian:bookworm
      # buildah mounts file systems.
      options: --privileged
    steps:
      - name: Install the tools
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends buildah ca-certificates gh git
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # Each artifact gets a directory of its own.
      - uses: actions/download-artifact@v5
        with:
          path: built
      - name: Merge the architectures
        run: bash tools/package/merge.sh downloads built/amd64 built/arm64
      # Before the release, because only this step can be repeated.
      - name: Push the image
        env:
          TOKEN: ${{ github.token }}
        run: |
          buildah --storage-driver vfs login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          bash tools/package/image.sh "$RUNNER_TEMP/image" push "$image" downloads/evenkeel-image-*.tar.gz
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" --title "Evenkeel ${GITHUB_REF_NAME#v}" \
            --notes "CHANGELOG.md lists the changes, and docs/packages.md explains each file." downloads/*
