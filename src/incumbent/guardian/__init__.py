"""End the sessions of a process as soon as it dies, instead of after their TTL.

The process starts a small helper process. The helper waits until the kernel reports that the process is dead, and then ends
its sessions.

- `supervisor.Guardian` is the interface in the guarded process.
- `session_ender` runs in the helper (``python -m incumbent.guardian``).
- `guests` lets many identical workers share a few helpers.
- `watchdog_client` and `watchdog` are for `on_stuck="kill"`: a second helper kills the process if its leader's body does not
  stop in time.
"""
