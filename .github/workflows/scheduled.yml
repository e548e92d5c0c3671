# Runs the tests that are too slow for each change. tests/README.md describes them.
name: Scheduled tests
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        # The jobs `cluster/` of `make test-long` are omitted, because they need more disk space than a runner has.
        command:
          - SANITIZERS=asan SHARE=1/1 make test-sanitize
          - SANITIZERS=tsan SHARE=1/1 make test-sanitize
          - make fuzz FUZZ_SECONDS=180
          - make test-long ONLY=suite
          - make test-long ONLY=scenarios
          - make test-long ONLY='sharding mixed'
          - make test-long ONLY='regress simulator models'
          - make test-long ONLY=checkers
          - make test-long ONLY='fresh packages'
          # Without CI, the tests of drivers whose toolchain is missing are skipped instead of failing.
          - env -u CI make test-long ONLY=clients
    uses: ./.github/workflows/debian.yml
    with:
      command: ${{ matrix.command }}
