"""Connections between voters and from clients: frames, handshakes, access rules and cluster formation."""
