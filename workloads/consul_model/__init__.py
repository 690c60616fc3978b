"""The `model` workload: random calls to the whole API of Consul's servers, checked against a model.

The model follows Consul's documentation, and shares no code with proconsul. Each of these modules adds its
rules to the class of the one before:

    state, acl, keys, sessions, catalog, discovery, queries, transactions, api

`client` performs the operations, with `requests`, `aliases` and `bodies`.
"""

from __future__ import annotations

from weakref import WeakKeyDictionary

from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads.consul_model.aliases import Aliases
from splitbrain.workloads.consul_model.api import ConsulApi
from splitbrain.workloads.consul_model.client import ConsulApiClient
from splitbrain.workloads.model import ModelWorkload

_ALIASES: WeakKeyDictionary[Cluster, dict[str, Aliases]] = WeakKeyDictionary()


class ConsulModel(ModelWorkload):
    """A workload of valid and invalid calls on keys, sessions, the catalog, queries, ACLs and DNS."""

    name = "model"
    needs_true_clocks = True
    model = ConsulApi
    claim = None
    models = frozenset({"consul", "proconsul"})
    features = frozenset({"acl", "dns"})
    operations_per_instance = 250
    focuses = (
        ("create_session", "destroy_session", "lock_key", "unlock_key", "get_tree"),
        ("create_session", "destroy_session", "lock_key", "put_key", "delete_key", "delete_tree", "get_tree"),
        ("register", "deregister", "create_session", "lock_key", "list_sessions", "list_checks"),
        ("put_key", "cas_key", "cas_delete_key", "delete_tree", "transact", "get_tree"),
        ("put_key", "put_policy", "put_token", "list_keys", "delete_tree", "transact_reads"),
        ("register", "put_query", "delete_query", "execute_query", "get_service_health", "list_services"),
        ("put_policy", "put_role", "put_token", "delete_policy", "delete_role", "delete_token", "get_tree"),
        (),
    )
    sweep_weight = 12
    sweep_rates = (100.0, 200.0)

    def create_model(self, test: RunView) -> ConsulApi:
        return ConsulApi(is_consul=test.promise is not None and test.promise.model == "consul")

    async def open_client(self, test: Test, cluster: Cluster, node: str) -> ConsulApiClient:
        if not isinstance(test.system, Proconsul):
            raise SetupError("the workload model needs Consul's API: write a ModelWorkload for your system")
        http = test.system.open_http_client(cluster, test.options, node)
        return ConsulApiClient(
            http, cluster, node, _ALIASES.setdefault(cluster, {}), is_consul=self.create_model(test).is_consul
        )
