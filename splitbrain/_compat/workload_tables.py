"""The tables by workload of earlier releases, derived from the workloads' profiles."""

from splitbrain.harness.workload_profile import list_profiles

FUNCTIONS = {name: tuple(profile.functions) for name, profile in list_profiles().items() if profile.functions}
REQUESTS_BY_WORKLOAD = {
    name: profile.requests for name, profile in list_profiles().items() if profile.requests
}
