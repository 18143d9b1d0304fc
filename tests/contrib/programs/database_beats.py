"""Two beats on django-celery-beat, one after the other. The first one dies before it has stored what it sent."""

import os
import time
from datetime import timedelta

import django
from django.conf import settings

settings.configure(
    INSTALLED_APPS=["django_celery_beat"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}},
    USE_TZ=True,
)
django.setup()

from celery import Celery  # noqa: E402  - after the settings
from django.core.management import call_command  # noqa: E402
from django.utils.timezone import now  # noqa: E402
from django_celery_beat.models import ClockedSchedule, IntervalSchedule, PeriodicTask  # noqa: E402

from incumbent.contrib.celery import Scheduler  # noqa: E402

call_command("migrate", verbosity=0)
sent = []


def beat():
    app = Celery(broker="memory://")
    app.conf.update(
        incumbent_scheduler="django",
        incumbent_url=os.environ["INCUMBENT_URL"],
        result_expires=None,
    )
    scheduler = Scheduler(app)
    scheduler.send_task = lambda name, *_, **__: sent.append(name)
    return scheduler


def tick_until(scheduler, count):
    end_s = time.monotonic() + 20
    while len(sent) < count and time.monotonic() < end_s:
        time.sleep(max(scheduler.tick(), 0.001))


soon = ClockedSchedule.objects.create(clocked_time=now() + timedelta(seconds=0.1))
every_second = IntervalSchedule.objects.create(every=1, period=IntervalSchedule.SECONDS)
PeriodicTask.objects.create(name="once", task="once", clocked=soon, one_off=True)
PeriodicTask.objects.create(name="often", task="often", interval=every_second)
one = beat()
one.sync = lambda: None
tick_until(one, 2)
one._leader.close()
two = beat()
tick_until(two, 3)
two.close()
print("sent:", sorted(sent))
