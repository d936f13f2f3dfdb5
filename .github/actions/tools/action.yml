name: Tools
description: Adds what the scripts in .ci expect to the Rust container. The scripts install everything else.
runs:
  using: composite
  steps:
    # The checkout belongs to the runner's user, and the container runs as root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    - run: rustup component add clippy llvm-tools rustfmt
      shell: bash
    - uses: actions/setup-node@v5
      with:
        node-version-file: tests/clients/package.json
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
