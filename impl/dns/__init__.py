"""The DNS interface, which serves the catalog's nodes and services."""
