from django.core.management.base import BaseCommand


class Command(BaseCommand):
    help = "Send the daily report. Run it with `manage.py lead --once-per 1d report send_report`."

    def handle(self, *args, **options):
        self.stdout.write("sending the report")
