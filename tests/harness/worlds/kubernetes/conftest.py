import pytest

from tests.harness.worlds.kubernetes import private_cluster
from tests.harness.worlds.kubernetes.namespaces import Namespace


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory):
    """The kubeconfig of the only cluster that the harness finds. No run's namespace may stay there."""
    with (
        private_cluster.start_cluster(tmp_path_factory.mktemp("kubernetes")) as config,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setenv("KUBECONFIG", str(config))
        patch.setenv("no_proxy", "127.0.0.1")
        yield config
        assert "Active" not in private_cluster.kubectl("get", "namespaces", "--selector=splitbrain/run")


@pytest.fixture
def shop(kubernetes):
    namespace = Namespace()
    private_cluster.kubectl("create", "namespace", namespace.name)
    yield namespace
    private_cluster.kubectl("delete", "namespace", namespace.name, "--wait=false")
