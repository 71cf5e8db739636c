# This workflow has not run on a hosted runner.
name: Packages

on:
  push:
    tags: ["**"]

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The binary links the build system's glibc and OpenSSL, so this is the oldest Debian that the packages run on.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo xtask package
      - uses: actions/upload-artifact@v6
        with:
          name: packages
          path: target/dist/
          if-no-files-found: error
