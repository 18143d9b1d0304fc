"""A strict fake of the Kubernetes Lease API over real HTTP, for testing the engine and your own candidates.

- `fake.faults` drops responses, and delays or rejects requests.
- `fake.store` holds the Leases.
- `fake.compact()` ends watches with 410 Gone.
- Changing `fake.token` expires the old credentials.
- `await fake.stop()` and `await fake.start()` stop and restart the API server.
"""

from incumbent.testing.kubernetes.faults import Fault, Harm
from incumbent.testing.kubernetes.server import KubernetesFake
from incumbent.testing.kubernetes.store import Store
from incumbent.testing.kubernetes.validation import Refused

__all__ = ["Fault", "Harm", "KubernetesFake", "Refused", "Store"]
