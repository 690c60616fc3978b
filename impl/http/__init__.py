"""Consul's HTTP API, version 1, as served by one agent.

`server` and `wire` speak HTTP/1.1 on the transports of the network port.
`application` routes requests and turns errors into responses. `exchange` and `parameters` are shared by all
handlers, which are in `impl.features`.

Source: Consul, agent/http.go.
"""
