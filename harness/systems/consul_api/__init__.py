"""What the adapters for Consul and proconsul share: clients, configuration and promises."""
