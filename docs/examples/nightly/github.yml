# .github/workflows/night.yml
name: night
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

jobs:
  night:
    runs-on: ubuntu-24.04
    timeout-minutes: 120 # more than the plan's budget: the last runs and their failures are still looked into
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
      - uses: actions/checkout@v5 # with kept-failures/, whose open failures do not fail the job
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
      - name: Install
        run: |
          sudo apt-get update
          sudo apt-get install --yes libnftables1
          sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0 # real processes need it
          pip install ./vendor/splitbrain-*.whl # or from a repository: git+URL@COMMIT
          # What the tests and hunts in night.toml need. These are for the tutorial's.
          sudo apt-get install --yes etcd-server etcd-client
          pip install requests
      - name: Fetch the nights before, for the history on the page
        uses: actions/cache/restore@v5
        with:
          path: ${{ env.PUBLISHABLE }}
          key: night-${{ github.run_id }}
          restore-keys: night-
      - name: Night
        timeout-minutes: 110 # less than the job's, so that the steps below still publish a night that overran
        # With `exec`, the signals of a cancelled job reach splitbrain, and not only its shell.
        run: exec splitbrain night night.toml --store=splitbrain-night
      - name: Tell
        if: always()
        run: (cat splitbrain-night/summary.md || echo "The night has no results. See the job's log.") >> "$GITHUB_STEP_SUMMARY"
      - name: Keep the pages and reports
        if: always()
        uses: actions/upload-artifact@v6
        with:
          name: splitbrain-night # `gh run download` unpacks it where the summary's commands expect it
          path: ${{ env.PUBLISHABLE }}
      - name: Forget all but the last runs of each test
        if: always()
        run: splitbrain clean --keep=3 --max-size=2GB splitbrain-night
      - name: Keep the rest for the next night
        if: always()
        uses: actions/cache/save@v5
        with:
          path: ${{ env.PUBLISHABLE }}
          key: night-${{ github.run_id }}
