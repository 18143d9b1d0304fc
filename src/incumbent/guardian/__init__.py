"""End the sessions of a process as soon as it dies, instead of after their TTL.

The process starts a small helper process. The helper waits until the kernel reports that the process is dead, and then ends
its sessions.

- `supervisor.Guardian` is the interface in the guarded process.
- `session_ender` runs in the helper (``python -m incumbent.guardian``).
- `guests` lets many identical workers share a few helpers.
- `sidecar` does the same from another container (`incumbent guard`). It reads the files of `saved_sessions`, and
  `container` has the rest of what it shares with the guarded process.
- `watchdog_client` and `watchdog` are for `on_stuck="kill"`: a second helper kills the process if its leader's body does not
  stop in time.
"""
