"""Network addresses, interfaces and the connection limit."""
