# Tests each pull request, and each push to main: the stages of .ci/run run side by side.
name: test
on:
  pull_request:
  push:
    branches: [main]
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
        stages: [lint generated, test, e2e, packages tools, faults]
    # .ci/run works as root. The init process reaps the servers that tests kill.
    container: {image: "golang:1.26-bookworm", options: --init --shm-size=2g}
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0, persist-credentials: false} # tests build the released commits
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run ${{ matrix.stages }}
  # This job needs the runner's Docker, so it runs in no container.
  compose:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - run: .ci/compose
