"""The `docker` world: each node a container, on this machine or another, whatever image the system comes in.

Theory of operation
-------------------
Everything goes through the engine's API, so that the harness needs no right but to use it, and the engine may
be on another machine. A run has

    a network of its own: an internal bridge, 198.18.x.0/24 or 198.19.x.0/24, whose nodes see nobody else
    a container for each node, whose pid 1 is the init of the `netns` world (`node.init`)
    a hub: a container in the network of the engine's machine, where the bridge is: it cuts and shapes links
    a container for each place where clients live, on the network or behind a node's links

The system's process is a child of its node's init. So it is killed, paused and started as in `netns`, with
all that it left behind, while the container stays: with its network, its files, and its place in the cuts. An
image needs nothing for that. Init and hub are Python, and what they need of it is put into each image
(`machine`, `images`). The image of this project also gets the system's Python packages (`packages`). A
Dockerfile is built by BuildKit where possible (`buildkit`), and else by the old builder (`dockerignore`).

The harness is attached to the standard streams of each container (`engine`, `carrier`). A container ends
with its stream, whatever ended that, and the hub takes its rules along. That is the watchdog: a harness that
is gone has healed and stopped everything. What may be left is a network, and containers that never ran:
`splitbrain clean --machines` finds them by their label (`leftovers`).

Containers of somebody else's can be nodes, too, with the system in them (`adopted`).

This package's modules that run in containers (`carrier`, `node`, `hub`, `warden`) import nothing that is not
in the standard library or here.
"""
