"""The operations and checkers of the workload `tokens`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache
from itertools import count
from typing import Any

from splitbrain.checkers.agent.tokens import Tokens, has_rights
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import Context, Operation, Source
from splitbrain.harness.records.declarations import Declarations
from splitbrain.harness.run_view import RunView, WorkloadWithLongFaults
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.consul_api.fixtures import TOKEN_TTL_SECONDS, get_down_policy
from splitbrain.harness.test import Checker, Client, Test
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._consul_api import ConsulApi
from splitbrain.workloads.services import get_discovery_bound_seconds
from splitbrain.workloads.tokens.client import PREFIXES, TokensClient
from splitbrain.workloads.tokens.endpoints import BY_AUTHORIZER, ENDPOINTS

EXPIRING = 4
"""How many tokens expire. They have all rights, and are created at the start."""
LIFETIME_SECONDS = 60
"""The lifetime of the first of them. Each further one lives a second longer."""
REVOCATION_SECONDS = 4
"""The age at which a token is revoked."""
RECENT = 10
"""How many of the latest tokens are in use."""
USE_RATE = 25.0
SETTLED_SECONDS = 18.0
"""How long clients continue after the cluster has settled."""


class TokensWorkload(WorkloadWithLongFaults):
    """A workload that checks the rights, revocation and expiry of ACL tokens on all agents."""

    name = "tokens"
    needs_true_clocks = True
    features = frozenset({"acl", "token-cache"})
    time_limit = 30.0
    needs_all_nodes = True
    sweep_weight = 4
    profile = WorkloadProfile(follows_members=False, functions=("create", "revoke", "use", "ping"))

    def generator(self, test: Test) -> Source:
        settled_seconds = test.time_limit + _get_settle_seconds(test)

        @cache
        def define_token(number: int) -> dict[str, Any]:
            random = test.make_random_generator(f"token {number}")
            levels = ("write",) if number < EXPIRING else ("write", "write", "read", "read", "deny", "")
            return {
                "rights": {resource: level for resource in PREFIXES if (level := random.choice(levels))},
                "role": random.random() < 0.5,
                "scope": "" if number < EXPIRING else random.choice(("", "", "", "", "token", "policy")),
                "expires": LIFETIME_SECONDS + number if number < EXPIRING else 0,
            }

        def generate_changes() -> Iterator[Operation]:
            random = test.make_random_generator("revocations")
            for number in count():
                yield Operation(
                    "create", define_token(number), number, time=gen.nanoseconds(max(0, number - EXPIRING))
                )
                if (old := number - REVOCATION_SECONDS) >= EXPIRING and random.random() < 0.7:
                    kinds = ("token", "policy", "role") if define_token(old)["role"] else ("token", "policy")
                    yield Operation("revoke", [random.choice(("PUT", "DELETE")), random.choice(kinds)], old)

        def draw_use(context: Context) -> Operation:
            random, second = context.random, context.time // 10**9
            numbers = [
                0,
                random.randint(0, second + EXPIRING),
                *[max(0, second + EXPIRING - random.randrange(RECENT))] * 3,
            ]
            if 0 <= second - LIFETIME_SECONDS < EXPIRING:
                numbers = [second - LIFETIME_SECONDS, second - LIFETIME_SECONDS + 1]
            number = random.choice(numbers)
            # During faults, one request that hangs would hide the results of the others.
            several = 8 if second > settled_seconds else 1
            table, size = random.choice(
                [(BY_AUTHORIZER["agent"], 1)] * 4
                + [(ENDPOINTS, several)] * 3
                + [(BY_AUTHORIZER["quorum"], 1)]
            )
            rights = define_token(number)["rights"]
            requests = [
                name for name, one in table.items() if not (one.is_harmful and has_rights(rights, one.needed))
            ]
            return Operation("use", random.sample(requests, size), number)

        return gen.any_of(generate_changes(), gen.stagger(1 / USE_RATE, draw_use))

    def compute_long_fault_seconds(self, declared: Declarations, options: Options) -> float:
        return 14.0  # an agent usually gives up on its servers within half of that

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        return _get_settle_seconds(test) + SETTLED_SECONDS

    def make_probe_operation(self) -> Operation:
        return Operation("ping")

    def final_generator(self, test: Test) -> Source:
        return gen.each_thread(gen.until_ok(gen.repeat(self.make_probe_operation())))

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return TokensClient(lambda: ConsulApi(test, cluster, node))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return [OperationsRecover(["create"], on_every_node=False)]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        options = test.options
        servers = {
            node: options.restrict_to_datacenter_of(node).nodes[: options.servers] for node in test.nodes
        }
        tokens = Tokens(
            settle_seconds=_get_settle_seconds(test),
            token_ttl=TOKEN_TTL_SECONDS,
            primary_servers=servers[test.nodes[0]],
            servers=servers,
            down_policies={node: get_down_policy(options, node) for node in test.nodes},
            wan_round_trip=2 * options.wan_latency / 1000,
        )
        return tokens, *build_common_checkers(test)


def _get_settle_seconds(test: RunView) -> float:
    return max(get_discovery_bound_seconds(test), test.declared.recovery_seconds)
