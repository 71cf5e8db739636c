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
      image: rust:1.100-bookworm
      # They create namespaces, mounts and cgroups, and overlay mounts that cannot be on the container's own overlay.
      options: --privileged --init --cgroupns=host --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade test builds the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      # Debian's toolchains are too old.
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/kube/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: |
          micromamba create --yes --override-channels --channel=conda-forge --prefix /opt/toolchains \
            python=3.15 nodejs=26 openjdk=25
          curl -fsS https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/3.10.3/apache-maven-3.10.3-bin.tar.gz |
            tar -xz -C /opt
          ln -s /opt/toolchains/bin/python3 /opt/toolchains/bin/node /opt/toolchains/bin/npm /usr/local/bin
          ln -s /opt/toolchains/bin/java /opt/toolchains/bin/javac /opt/apache-maven-3.10.3/bin/mvn /usr/local/bin
      - run: rustup component add clippy rustfmt
      # The checkout belongs to the runner's user, not to root.
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
