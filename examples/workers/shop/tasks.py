"""Run this with: celery --app tasks worker"""

from celery import Celery
from celery.signals import worker_process_init, worker_process_shutdown
from leading import start, stop

app = Celery("tasks", broker="memory://")
worker_process_init.connect(start)
worker_process_shutdown.connect(stop)  # Celery's processes exit without running Python's clean-up
