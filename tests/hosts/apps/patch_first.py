"""A gunicorn configuration that applies gevent's patches before the master loads the application."""

from gevent import monkey

monkey.patch_all()
