"""The agent: the asyncio shell that connects the Raft and gossip cores to the clock, disk and network.

`agent` assembles the parts. `driver` runs the Raft core, and `pool` runs the gossip core. `server_port`
accepts connections from other agents, `rpc` carries their requests, and `routing` decides which server
handles one.
"""
