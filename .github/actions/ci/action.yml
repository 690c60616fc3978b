name: Run .ci/run
description: Runs .ci/run on Debian 12, and keeps its JUnit files and the stores of failed tests.
inputs:
  arguments:
    description: The arguments of .ci/run
    default: ""
runs:
  using: composite
  steps:
    - name: Allow user namespaces
      shell: bash
      run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
    - name: Install micromamba, for actionlint and the other programs that Debian lacks
      shell: bash
      run: |
        "$CONDA/bin/conda" create -q -y -p "$RUNNER_TEMP/micromamba" --override-channels -c conda-forge micromamba
    # .ci/run installs Debian 12's packages. The container is privileged because the tests create namespaces,
    # mount FUSE and start their own Docker engine, whose files in /tmp cannot be on an overlay. Debian 12 lacks
    # Compose 2, so the container gets the runner's plugin.
    - name: Run .ci/run on Debian 12
      shell: bash
      env:
        ARGUMENTS: ${{ inputs.arguments }}
      run: |
        docker run --rm --init --privileged --shm-size=2g --env CI --env ARGUMENTS --env LANG=C.UTF-8 \
          --volume /tmp --volume "$PWD:/source:ro" \
          --volume "$RUNNER_TEMP/results:/results" --env SPLITBRAIN_CI_RESULTS=/results \
          --volume /usr/libexec/docker/cli-plugins/docker-compose:/usr/local/lib/docker/cli-plugins/docker-compose:ro \
          --volume "$RUNNER_TEMP/micromamba/bin/micromamba:/usr/local/bin/micromamba:ro" \
          buildpack-deps:bookworm-scm bash -ec 'cp -R /source /checkout; /checkout/.ci/run $ARGUMENTS'
    # An archive, because root owns the files, and a store's names and links do not fit an artifact.
    - name: Pack the results
      if: always()
      shell: bash
      run: sudo tar -czf "$RUNNER_TEMP/results.tar.gz" -C "$RUNNER_TEMP" results
    - name: Keep the results
      if: always()
      uses: actions/upload-artifact@v6
      with:
        name: ${{ github.job }}-${{ strategy.job-index }}
        path: ${{ runner.temp }}/results.tar.gz
        retention-days: 14
