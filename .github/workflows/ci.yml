# This workflow has not run on a hosted runner. All checks belong in .ci/run.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      # The system tests need root on Debian, and the lints this Rust version.
      image: rust:1.95-bookworm
      # They create namespaces, mounts and cgroups, and overlay mounts that cannot be on the container's own overlay.
      options: --privileged --init --cgroupns=host --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade test builds the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      # Debian's Go is too old for Kubernetes.
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/kube/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: rustup component add clippy rustfmt
      # The checkout belongs to the runner's user, not to root.
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
