# Runs the checks and the tests for each change.
name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        debian: ["12", "13"]
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/run
      debian: ${{ matrix.debian }}
  sanitize:
    uses: ./.github/workflows/debian.yml
    with:
      command: SANITIZERS=asan make test-sanitize
  docs:
    uses: ./.github/workflows/debian.yml
    with:
      command: make docs
