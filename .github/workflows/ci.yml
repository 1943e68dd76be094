name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1-trixie
      # The tests start Docker engines and network namespaces of their own.
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          # Upgrade tests build earlier releases from the history.
          fetch-depth: 0
      - uses: actions/setup-node@v6
        with: {node-version: 26}
      - run: git config --global --add safe.directory "$PWD" && .ci/run
