# Runs the built-in night on proconsul, and publishes its pages. tests/docs/test_ci.py runs these commands.
name: night
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
    inputs:
      options:
        description: Options of `splitbrain night`, such as --budget=10min
        type: string

permissions:
  contents: read

concurrency: night # each night continues the store of the last

jobs:
  night:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      # Other files are raw, and may have secrets. Pull requests can read the cache, so it gets only these too.
      # [0-9] leaves out the links named `latest`.
      PUBLISHABLE: |
        splitbrain-night/index.html
        splitbrain-night/summary.md
        splitbrain-night/junit.xml
        splitbrain-night/runs.jsonl
        splitbrain-night/splitbrain-store.txt
        splitbrain-night/places/*.json
        splitbrain-night/nights/[0-9]*/index.html
        splitbrain-night/nights/[0-9]*/night.public.json
        splitbrain-night/nights/[0-9]*/hunts/*/night.public.json
        splitbrain-night/*/[0-9]*/report.html
        splitbrain-night/*/[0-9]*/portability/report.html
        splitbrain-night/*/[0-9]*/portability/issue.md
        splitbrain-night/*/[0-9]*/issue.md
        splitbrain-night/*/[0-9]*/issues/*/issue.md
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - name: Install
        run: |
          sudo apt-get update
          sudo apt-get install --yes libnftables1
          sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0 # real processes need it
          pip install -c requirements.lock .
      - name: Restore earlier nights
        uses: actions/cache/restore@v5
        with:
          path: ${{ env.PUBLISHABLE }}
          key: night-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: night-
      - name: Night
        timeout-minutes: 100 # more than the budget of an hour, and less than the job, which must still publish
        env:
          OPTIONS: ${{ inputs.options }}
        run: |
          read -ra options <<< "$OPTIONS"
          exec splitbrain night --store=splitbrain-night "${options[@]}"
      - name: Publish the summary
        if: always()
        run: (cat splitbrain-night/summary.md || echo "The night has no results. See the job's log.") >> "$GITHUB_STEP_SUMMARY"
      - name: Publish the index and the reports
        if: always()
        uses: actions/upload-artifact@v6
        with:
          name: splitbrain-night # `gh run download` unpacks it where the summary's commands expect it
          retention-days: 14
          path: ${{ env.PUBLISHABLE }}
      - name: Delete all but the last runs of each test
        if: always()
        run: splitbrain clean --keep=3 --max-size=2GB splitbrain-night
      - name: Save the store for the next night
        if: always()
        uses: actions/cache/save@v5
        with:
          path: ${{ env.PUBLISHABLE }}
          key: night-${{ github.run_id }}-${{ github.run_attempt }}
