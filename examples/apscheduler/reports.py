# reports.py
import os

import incumbent
from incumbent.contrib.apscheduler import BlockingScheduler

client = incumbent.Client(os.environ["INCUMBENT_URL"])
scheduler = BlockingScheduler(client, "reports")


@scheduler.scheduled_job("cron", id="report", second="*")
def send_report():
    print("sending, with token", scheduler.term.token, flush=True)


scheduler.start()
