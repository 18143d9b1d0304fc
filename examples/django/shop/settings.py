from pathlib import Path

INSTALLED_APPS = ["incumbent.contrib.django", "orders"]

# SQLite coordinates the processes of one machine. For several hosts, use PostgreSQL or set INCUMBENT_URL.
DATABASES = {
    "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": Path(__file__).parent / "db.sqlite3"},
}
