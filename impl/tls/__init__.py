"""TLS for RPC between agents and for the HTTPS API: settings, certificates and connections."""
