name: ci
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
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build the previous release.
          fetch-depth: 0
      - uses: actions/cache@v6
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/evenkeel-ci-target
          key: ci-${{ runner.os }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.lock') }}
          restore-keys: ci-${{ runner.os }}-
      # With micromamba, the script installs the validators of the deployment files.
      - run: |
          conda create --quiet --yes --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
          echo "$RUNNER_TEMP/mamba/bin" >>"$GITHUB_PATH"
      # Contributors run the same script, so every CI check can be reproduced locally.
      - run: .ci/run
