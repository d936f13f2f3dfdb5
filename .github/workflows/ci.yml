name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      # Tests create network namespaces, and kill processes whose children need a new parent.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build the latest release from its commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/tools
      - uses: actions/cache@v5
        with:
          path: ~/.cache/ringdove
          key: ci-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/environment', '.ci/programs') }}
          restore-keys: ci-${{ runner.arch }}-
      - run: bash .ci/run
