"""A strict fake of the Kubernetes Lease API over real HTTP, for testing the engine and your own candidates.

It needs the `kubernetes` and `testing` extras.

- `fake.faults` drops responses, and delays or rejects requests.
- `fake.forbidden` lists the verbs that the client may not use.
- `fake.store` holds the Leases. It can also simulate a missing namespace, a lagging cache, a restored etcd
  and GKE's resourceVersions of 19 digits.
- `fake.compact()` ends watches with 410 Gone.
- Changing `fake.token` expires the old credentials.
- `await fake.stop()` and `await fake.start()` stop and restart the API server.
"""

from incumbent.testing.kubernetes.faults import Fault, Harm
from incumbent.testing.kubernetes.server import KubernetesFake
from incumbent.testing.kubernetes.store import Store
from incumbent.testing.kubernetes.validation import Refused

__all__ = ["Fault", "Harm", "KubernetesFake", "Refused", "Store"]
