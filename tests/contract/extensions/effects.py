"""A fault for each effect that the harness manages."""

from splitbrain.harness.faults.kinds.base import FaultKind, act_on_each


async def choose_links(context, nodes):
    return {"cut": [(peer, node) for node in nodes for peer in context.cluster.nodes if peer != node]}


async def freeze(context, nodes):
    await act_on_each(nodes, context.cluster.pause)


async def thaw(context, nodes):
    await act_on_each(nodes, context.cluster.resume)


async def crash(context, nodes):
    await act_on_each(nodes, context.cluster.kill)
    return len(nodes)


DEAF = FaultKind("deaf", cuts=True, inject=choose_links)
FREEZE = FaultKind("freeze", pauses=True, inject=freeze, heal=thaw)
REBOOT = FaultKind("reboot", kills=True, inject=crash)
