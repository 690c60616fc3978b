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
        description: Also run the long tests
        type: boolean

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ (github.event_name == 'schedule' || inputs.nightly) && 330 || 90 }}
    env:
      NIGHTLY: ${{ (github.event_name == 'schedule' || inputs.nightly) && '--nightly' || '' }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests take earlier releases from the history
          persist-credentials: false
      - name: Allow user namespaces
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - name: Install micromamba, for actionlint and the other programs that Debian lacks
        run: |
          "$CONDA/bin/conda" create -q -y -p "$RUNNER_TEMP/micromamba" --override-channels -c conda-forge micromamba
      # .ci/run installs Debian 12's packages. The container is privileged because the tests create namespaces,
      # mount FUSE and start their own Docker engine, whose files in /tmp cannot be on an overlay. Debian 12 lacks
      # Compose 2, so the container gets the runner's plugin.
      - name: Run .ci/run on Debian 12
        run: |
          docker run --rm --init --privileged --shm-size=2g --env CI --env NIGHTLY --env LANG=C.UTF-8 \
            --volume /tmp --volume "$PWD:/source:ro" \
            --volume /usr/libexec/docker/cli-plugins/docker-compose:/usr/local/lib/docker/cli-plugins/docker-compose:ro \
            --volume "$RUNNER_TEMP/micromamba/bin/micromamba:/usr/local/bin/micromamba:ro" \
            buildpack-deps:bookworm-scm bash -ec 'cp -R /source /checkout; /checkout/.ci/run $NIGHTLY'
