# reports.py
import os

from incumbent.contrib.apscheduler import BlockingScheduler

scheduler = BlockingScheduler(os.environ["INCUMBENT_URL"], "reports")


@scheduler.scheduled_job("cron", second="*")
def send_report():
    print("sending, with token", scheduler.term.token, flush=True)


scheduler.start()
