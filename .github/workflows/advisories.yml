# Checks the dependencies against the RustSec database. It is separate from ci.yml, because its
# result changes without a commit.
name: advisories
on:
  schedule:
    - cron: "41 5 * * *"
  pull_request:
    paths: [Cargo.lock, deny.toml]
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: cargo install --locked cargo-deny
      - run: cargo deny check advisories licenses bans sources
