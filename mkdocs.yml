site_name: splitbrain
site_description: Test a distributed system under faults, and check its recorded histories
site_dir: build/site
use_directory_urls: false # the pages also open from a disk
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
hooks: [tests/docs/site_hooks.py]
watch: [README.md, CHANGELOG.md, CONTRIBUTING.md, SECURITY.md]
exclude_docs: |
  /requirements.txt
  __pycache__/
# reference/known-bugs.md lists these, with their statuses.
not_in_nav: /found/

theme:
  name: material
  font: false
  features: [content.code.copy, navigation.footer]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }

markdown_extensions:
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } } # GitHub's anchors
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format

nav:
  - Home: index.md
  - Start here:
      - tutorials/first-run.md
      - tutorials/own-program.md
      - judgement.md
      - tutorials/every-night.md
  - All pages: manual.md
  - Find bugs:
      - how-to/hunt.md
      - how-to/nightly.md
      - reference/results.md
      - reference/kept-failures.md
      - how-to/troubleshooting.md
  - Other systems:
      - tutorials/application.md
      - tutorials/compose.md
      - reference/systems.md
      - how-to/storage-engine.md
      - tutorials/challenges.md
  - Other machines:
      - how-to/container.md
      - how-to/docker.md
      - how-to/kubernetes.md
      - how-to/ssh.md
      - reference/platforms.md
  - Python:
      - how-to/pytest.md
      - tutorials/adapter.md
      - how-to/model.md
      - how-to/extend.md
      - tutorials/simulation.md
      - reference/api.md
  - System files:
      - reference/system-file.md
      - reference/services.md
      - reference/actions.md
      - reference/promises.md
      - reference/invariants.md
      - reference/client-protocol.md
  - Faults:
      - reference/faults.md
      - reference/plans.md
      - reference/requests.md
      - reference/disks.md
      - reference/crash-images.md
  - Running and checking:
      - reference/cli.md
      - reference/workloads.md
      - reference/transactions.md
      - reference/histories.md
  - proconsul:
      - proconsul/main-job.md
      - proconsul/claims.md
      - tutorials/raft.md
      - proconsul/configuration.md
      - proconsul/operations.md
      - proconsul/consul.md
  - The project:
      - glossary.md
      - validation.md
      - reference/known-bugs.md
      - limits.md
      - security.md
      - security-policy.md
      - compatibility.md
      - changelog.md
      - architecture.md
      - contributing.md
