"""The scenarios and stored data that 0.7.0 added, using only the API of that release."""

from __future__ import annotations

from incumbent.engines import registry
from tests.releases import clients
from tests.releases.quoting import Quoting

URL_FORMS = {
    "socket_path database password": [
        "unix://:secret@/run/redis.sock?db=1",
        "redis+socket://:secret@/run/redis.sock?virtual_host=1",
        "socket://:secret@/run/redis.sock?virtual_host=1",
        "redis://:secret@%2Frun%2Fredis.sock/1",
    ],
    "database password": ["redis+sentinel://:secret@s1,s2/1/jobs"],
    "schema": ["postgresql://me@db/app?max_idle_connection_lifetime=60&max_connection_lifetime=60"],
    "table": ["mysql://me@db/app?max_idle_connection_lifetime=60&max_connection_lifetime=60"],
}
"""The URLs of applications, by the settings that they determine. They are only parsed."""


async def application_urls(directory):
    facts = {}
    for fields, urls in URL_FORMS.items():
        for url in urls:
            settings = registry.resolve(url).settings
            for field in fields.split():
                facts[f"{url} sets {field}"] = getattr(settings, field)
    return facts


async def write_stop_snapshot(directory):
    """A journal with checksums of its outputs, and the snapshot of an orderly stop."""
    return await clients.replay_and_send(directory, Quoting(bytes.lower), "abc", linger_s=3)


SCENARIOS = {application_urls: "0.7.0"}
