import os
import time

from django.core.management.base import BaseCommand


class Command(BaseCommand):
    help = "Process orders until stopped. Run it with `manage.py lead worker process_orders`."

    def handle(self, *args, **options):
        while True:
            print("processing orders, with token", os.environ["INCUMBENT_TOKEN"], flush=True)
            time.sleep(1)
