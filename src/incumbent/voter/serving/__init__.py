"""The server side of client calls, watches and operator requests."""
