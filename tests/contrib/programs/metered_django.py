"""A Django project that starts a scheduler in each worker, and serves `/metrics` in multiprocess mode."""

from datetime import UTC

from django.apps import AppConfig
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path
from history import note
from prometheus_client import CollectorRegistry, generate_latest, multiprocess

from incumbent.contrib.apscheduler import BackgroundScheduler
from incumbent.contrib.django import engine_url
from incumbent.contrib.prometheus import instrument


class Shop(AppConfig):
    name, path = __name__, "."

    def ready(self):
        instrument()
        scheduler = BackgroundScheduler(engine_url(), "jobs", ttl=600, fenced=True, timezone=UTC)

        def work():
            note("act", scheduler.term.token)

        scheduler.add_job(work, "interval", id="work", seconds=0.2, misfire_grace_time=None)
        scheduler.start()


def metrics(_):
    registry = CollectorRegistry()
    multiprocess.MultiProcessCollector(registry)
    return HttpResponse(generate_latest(registry))


urlpatterns = [path("metrics", metrics)]
settings.configure(INSTALLED_APPS=[f"{__name__}.Shop"], ROOT_URLCONF=__name__, ALLOWED_HOSTS=["127.0.0.1"])
app = get_wsgi_application()
