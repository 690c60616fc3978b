"""Systems that a TOML file describes, selected as `--system=FILE.toml`. See docs/reference/system-file.md.

file            reads the file into a `Description`, part by part:
  deployment      what runs
  traffic         what clients send
  guarantees      what the system promises
  administration  the leader, maintenance, members and the version
actions         requests, commands and calls; `action_reader` reads them, and `performer` performs them
system          the adapter, an ordinary `System` that maps roles to actions, with a base class for each part:
  services        starts the services
  clients         opens clients; `rehearsal` tries them before a run, and `doubts` judges their responses
  declarations    the promises
  leader, members

The examples in docs/examples/programs each show a feature. MinIO lists all nodes' data directories. Valkey
forms its cluster with a command. Django has HTTPS, forms and a login that ends with a restart. Synapse has a
check in SQL. dqlite has a first node that differs, errors with the status 200, and a command that names the
leader. Hazelcast has a client program and `survives`. SeaweedFS converges eventually, and sends a request to
another port. Temporal has a job, and a stub that is never killed. Miniflux runs on Compose, with its restart
policy.
"""

SCRIPT_SUFFIXES = (".js", ".mjs", ".cjs", ".ts", ".py", ".rb", ".php", ".sh", ".exs", ".jar", ".java", ".dll")
