# .gitlab-ci.yml, and a schedule for it (Build > Pipeline schedules)
#
# Real processes need user namespaces, which a default container forbids. Choose a runner (with `tags`) that has
# `privileged = true` under [runners.docker] in its config.toml, or a shell runner on Linux. Disk faults need /dev/fuse.
# If the runner's host is Ubuntu 24.04 and the job is not privileged, that host also needs
# `sysctl kernel.apparmor_restrict_unprivileged_userns=0`. On any other runner, use the world ssh or kubernetes.
night:
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
  image: python:3.12
  timeout: 2 hours # more than the plan's budget: the last runs and their failures are still looked into
  variables:
    RUNNER_SCRIPT_TIMEOUT: 110m # less than the job's, after which GitLab would publish nothing
  before_script:
    - rm -f splitbrain-night/index.html splitbrain-night/summary.md splitbrain-night/junit.xml # a failed installation would publish the cached ones
    - apt-get update && apt-get install --yes libnftables1
    - pip install ./vendor/splitbrain-*.whl # or from a repository: git+URL@COMMIT
    # What the tests and hunts in night.toml need. These are for the tutorial's.
    - apt-get install --yes etcd-server etcd-client && pip install requests
  script:
    - splitbrain clean --keep=3 --max-size=2GB splitbrain-night || true # there is none in the first night
    - splitbrain night night.toml --store=splitbrain-night # the open failures in kept-failures/ do not fail the job
  cache: # the nights before, for the history on the page
    key: night
    paths: &publishable # Other files are raw, and may have secrets. [0-9] leaves out the links named `latest`.
      - splitbrain-night/index.html
      - splitbrain-night/summary.md
      - splitbrain-night/junit.xml
      - splitbrain-night/runs.jsonl
      - splitbrain-night/splitbrain-store.txt
      - splitbrain-night/places/*.json
      - splitbrain-night/nights/[0-9]*/index.html
      - splitbrain-night/nights/[0-9]*/night.public.json
      - splitbrain-night/nights/[0-9]*/hunts/*/night.public.json
      - splitbrain-night/*/[0-9]*/report.html
      - splitbrain-night/*/[0-9]*/portability/report.html
      - splitbrain-night/*/[0-9]*/portability/issue.md
      - splitbrain-night/*/[0-9]*/issue.md
      - splitbrain-night/*/[0-9]*/issues/*/issue.md
    when: always
  artifacts:
    paths: *publishable
    when: always
    expire_in: 30 days
    reports:
      junit: splitbrain-night/junit.xml
