"""The `ssh` world: each node a host of its own, which is somebody's machine and stays it.

Theory of operation
-------------------
A host needs an SSH server, Python, and root by login or sudo. Nothing is installed there. The harness has

    one connection to each host, made anew when it is lost (`connection`); nothing said on it is lost or said
    twice (`lasting`, `line`)
    on the host a keeper, which outlives the connection (`keeper`), and below it the init of the `netns` world
    (`node.init`), here as pid 1 of a pid namespace alone: the system has the host's own network and files
    cuts in the host's own firewall, on arrival, by the sender's address; the ports of SSH are exempt,
    whatever is cut (`firewall`)
    shapes in the host's own queues, on departure, by the receiver's address; SSH is exempt, too (`shaping`)

**The keeper is the dead man's switch.** Both ends give a sign of life each second. After 15 s without any the
keeper ends the init, with which the kernel ends all that runs below it, and heals. The same happens if the
keeper itself is killed. Another run gets the host as soon as the one before has no connection.

`hosts` reads `--hosts`: Ansible inventories (`inventory*`) and SSH configurations (`ssh_config`, `openssh`).

Programs go there once (`delivery`), into folders named by their contents, below /var/cache/splitbrain.
`boot` is sent each time: it takes what is missing, and hands over. A node's home, /var/lib/splitbrain/n1 for
one, is gone after the run. `splitbrain clean --machines` removes the rest (`leftovers`, `sweep`).

The harness's clients dial nodes themselves where they get through, and else by way of SSH, which one attempt
at the start decides. Clients `at` a node are processes on its host (`lending`, `visit`).

This package's modules that run on hosts (`boot`, `keeper`, `node`, `firewall`, `shaping`, `lasting`, `visit`,
`sweep`, and what these import)
import nothing that is not in the standard library or here.
"""
