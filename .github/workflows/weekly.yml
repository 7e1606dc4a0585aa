# Runs the tests that are too long for a pull request, or need root or an idle machine.
name: weekly
on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        make:
          - faults FAULTS="-each 3 -rate 40 -external 10 -concurrency 64 -round 1h"
          - upgrade-test
          - compat
          - test-long
          - release-test
          - spring-test # the runner has Java 8 in /usr/lib/jvm
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0, persist-credentials: false} # tests build the released commits
      - uses: ./.github/actions/languages
      - uses: actions/setup-python@v6 # of .python-version
      - run: sudo apt-get update && sudo apt-get install --yes libfaketime nftables # or the suite leaves four faults out
      - run: sudo git config --system --add safe.directory '*'
      - run: sudo env "PATH=$PATH" "JAVA_HOME=$JAVA_HOME" make ${{ matrix.make }}
