# Simulates new seeds, with and without the planted bugs. It is separate from ci.yml, because its
# result changes without a commit.
name: simulation
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        arguments: [bugs, --minutes 60]
    steps:
      - uses: actions/checkout@v7
      - run: cargo sim ${{ matrix.arguments }} --optimized --from "${GITHUB_RUN_ID}00000"

  # `.ci/run` gives the first tier optimized builds. This job makes those that a newcomer gets.
  unoptimized:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: cargo test
