"""Packages that only a few tests of the integrations need. `installed` fetches them."""

FLASK = ("flask==3.1.3", "flask-apscheduler==1.13.1", "apscheduler==3.11.4")
REDBEAT = ("celery-redbeat==2.4.2", "celery==5.7.0", "redis==8.2.1")
UVICORN_STANDARD = ("uvicorn[standard]==0.59.1", "uvloop==0.24.0")
