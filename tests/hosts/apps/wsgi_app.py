"""The application for gunicorn and uWSGI, without a framework."""

import account

routes = {"/block": account.deposit, "/decorated": account.deposit_decorated}


def application(environ, start_response):
    routes[environ["PATH_INFO"]]()
    start_response("200 OK", [("Content-Length", "4")])
    return [b"done"]
