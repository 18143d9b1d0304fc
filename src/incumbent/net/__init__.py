"""Networking shared by voters, engines and recipes: addresses, TLS, framing, listeners and an HTTP client."""
