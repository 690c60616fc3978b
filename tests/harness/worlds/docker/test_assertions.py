import os

from splitbrain.harness.worlds.docker.cluster import Docker
from tests.harness.worlds.truncated_assertions import check_assertions_survive


def test_assertions_of_nodes_and_clients_survive_truncation(on_the_engines_machine, tmp_path):
    async def main():
        cluster = await Docker().open(("n1",), tmp_path)
        try:
            await check_assertions_survive(cluster, "nobody")
            for word in ("first", "second"):
                await cluster.create_client_in_network(
                    os.system, f"echo {word} > $ANTITHESIS_SDK_LOCAL_OUTPUT"
                )
            (contents,) = (await cluster.read_other_assertion_output()).values()
            assert b"".join(contents).split() == [b"first", b"second"]
        finally:
            await cluster.close()

    on_the_engines_machine(main())
