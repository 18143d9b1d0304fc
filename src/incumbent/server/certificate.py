"""The metric for this process's certificates, which every exporter has."""

from typing import Final

from incumbent.net.tls import first_expiry_s
from incumbent.server import metrics_text

NAME: Final = "incumbent_certificate_expiry_time_seconds"
HELP: Final = "when this process's first certificate or its CA expires, as a Unix time"


def exposition() -> list[str]:
    at_s = first_expiry_s()
    return [] if at_s is None else metrics_text.gauge(NAME, HELP, round(at_s))
