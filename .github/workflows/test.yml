# A pull request waits only for the job test. A push to main runs all jobs, and so each stage of .ci/run once.
name: test
on:
  pull_request:
  push:
    branches: [main]
  workflow_call: # by release.yml, whose tag counts as a push
permissions:
  contents: read
concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        stages: [lint generated, test]
    # .ci/run works as root. The init process reaps the servers that tests kill.
    container: {image: "python:3.15-bookworm", options: --init --shm-size=2g}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0, persist-credentials: false} # tests build the released commits
      - run: git config --global --add safe.directory '*'
      - uses: ./.github/actions/languages
      - run: .ci/run ${{ matrix.stages }}
  full:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        stages: [e2e, packages tools, counts faults]
    container: {image: "python:3.15-bookworm", options: --init --shm-size=2g}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0, persist-credentials: false}
      - run: git config --global --add safe.directory '*'
      - uses: ./.github/actions/languages
      - run: .ci/run ${{ matrix.stages }}
  # This job needs the runner's Docker, so it runs in no container.
  compose:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - run: .ci/compose
