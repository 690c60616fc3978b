"""The `ssh` world: each node is one of the user's hosts, which the run leaves as it found it.

Theory of operation
-------------------
A host needs an SSH server, Python, and root access by login or sudo. Nothing is installed on it. A run has:

- One connection to each host, which is reopened when it is lost (`connection`). No data is lost or duplicated
  across reconnections (`resumable_stream`, `line`).
- A watchdog on each host, which outlives the connection (`watchdog`). Its child is the same init as in the
  `netns` world (`node.init`), but only in a pid namespace: the system uses the host's own network and files.
- Cuts in the host's firewall, which drop incoming packets by source address (`firewall`).
- Shapes in the host's queues, which apply to outgoing packets by destination address (`shaping`).

SSH traffic is exempt from cuts and shapes.

**The watchdog is a dead man's switch.** Both ends send a heartbeat every second. After 15 s without one, the
watchdog stops the init, which kills everything below it, and heals the host. The same happens if the watchdog
is killed. Another run can take over the host as soon as the previous one has no connection.

`hosts` reads `--hosts`: Ansible inventories (`inventory*`) and SSH configurations (`ssh_config`, `openssh`).

Programs are uploaded once (`upload`), into directories under /var/cache/splitbrain that are named by a hash.
Only `boot` is sent every time: it fetches the missing directories and starts a program. A node's home, such
as /var/lib/splitbrain/n1, is removed after the run. `splitbrain clean --machines` removes the rest
(`leftovers`, `sweep`).

The harness's clients connect to nodes directly if a test at the start succeeds, and otherwise through SSH.
Clients `at` a node run in a process on its host (`client_proxy`, `client_host`).

The modules that run on hosts (`boot`, `watchdog`, `node`, `abilities`, `client_host`, `sweep`, and what these
import) use only the standard library and splitbrain.
"""
