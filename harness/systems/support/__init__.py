"""Code that several adapters share: HTTP, TLS, logins and settings."""
