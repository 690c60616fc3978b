# .gitlab-ci.yml, and a schedule for it (Build > Pipeline schedules)
night:
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
  image: python:3.12
  timeout: 2 hours # more than the plan's budget: the last runs and their failures are still looked into
  before_script:
    - apt-get update && apt-get install --yes libnftables1
    - pip install ./vendor/splitbrain-*.whl # or from a repository: git+URL@COMMIT
  script:
    - splitbrain clean --keep=3 store || true # there is none in the first night
    - splitbrain night night.toml
  cache: # the nights before, which tell what is new
    key: night
    paths: [store]
    when: always
  artifacts:
    paths: [store]
    when: always
    expire_in: 30 days
    reports:
      junit: store/junit.xml
