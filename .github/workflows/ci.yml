name: ci
on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:
    inputs:
      nightly:
        description: Run the nightly jobs
        type: boolean

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests take earlier releases from the history
          persist-credentials: false
      - uses: ./.github/actions/ci

  all:
    if: github.event_name == 'push' || (github.event_name == 'workflow_dispatch' && !inputs.nightly)
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        arguments:
          - lint types job quick sweep
          - --part=1/4 tests alone root restricted
          - --part=2/4 tests alone root restricted
          - --part=3/4 tests alone root restricted
          - --part=4/4 tests alone root restricted
          - package lowest survey image
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests take earlier releases from the history
          persist-credentials: false
      - uses: ./.github/actions/ci
        with:
          arguments: --all ${{ matrix.arguments }}

  nightly:
    if: github.event_name == 'schedule' || inputs.nightly
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        arguments:
          - lint types job quick sweep package zip
          - --part=1/6 tests alone root restricted
          - --part=2/6 tests alone root restricted
          - --part=3/6 tests alone root restricted
          - --part=4/6 tests alone root restricted
          - --part=5/6 tests alone root restricted
          - --part=6/6 tests alone root restricted
          - lowest kernels
          - survey
          - image install
          - kafka
          - programs
          - arm
          - vagrant
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests take earlier releases from the history
          persist-credentials: false
      - uses: ./.github/actions/ci
        with:
          arguments: --nightly ${{ matrix.arguments }}
