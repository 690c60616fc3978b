"""A fault for each effect that the harness manages."""

from splitbrain.harness.faults.kinds.base import FaultKind


async def choose_links(context, nodes):
    return {"cut": [(peer, node) for node in nodes for peer in context.cluster.nodes if peer != node]}


async def freeze(context, nodes):
    for node in nodes:
        await context.cluster.pause(node)


async def thaw(context, nodes):
    for node in nodes:
        await context.cluster.resume(node)


async def crash(context, nodes):
    for node in nodes:
        await context.cluster.kill(node)
    return len(nodes)


DEAF = FaultKind("deaf", cuts=True, inject=choose_links)
FREEZE = FaultKind("freeze", pauses=True, inject=freeze, heal=thaw)
REBOOT = FaultKind("reboot", kills=True, inject=crash)
