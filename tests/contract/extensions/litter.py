"""A fault in the form of a class."""

from splitbrain import Nemesis


class Litter(Nemesis):
    async def start(self, cluster, nodes):
        for node in nodes:
            await cluster.write(node, "litter", bytes(10))

    async def stop(self, cluster, nodes):
        for node in nodes:
            await cluster.write(node, "litter", b"")
