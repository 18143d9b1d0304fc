"""Builds the engine's URL from a Django project's MySQL settings."""

from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote, urlencode

from incumbent.engines.mysql.settings import IGNORED, PORT, SSL_OPTIONS
from incumbent.engines.url import Host
from incumbent.errors import InvalidInput

DRIVER_ARGUMENTS: Final = frozenset({
    *IGNORED, "conv", "client_flag", "cursorclass", "max_allowed_packet", "multi_statements", "auth_plugin",
    "buffered", "client_flags", "consume_results", "converter_class", "raise_on_warnings", "use_pure", "pool_name",
    "pool_size",
})  # fmt: skip
"""They configure Django's driver, and do not affect where or as whom it connects."""
PASSED_ON: Final = (*SSL_OPTIONS, "unix_socket", "read_default_file", "read_default_group")
SPELLINGS: Final = {
    "passwd": "password",
    "db": "database",
    "option_files": "read_default_file",
    "ssl_check_hostname": "ssl_verify_identity",
}


def mysql_url(parameters: Mapping[str, Any], driver: str) -> str:
    """`parameters` is the result of the backend's `get_connection_params()`, and `driver` the name of its module. Raises InvalidInput."""
    given = dict(parameters)
    if isinstance(ssl := given.get("ssl"), Mapping):
        given = _with_ssl_options(given, ssl, is_pymysql=driver == "pymysql")
    options = {
        SPELLINGS.get(name, name): _text(name, value)
        for name, value in given.items()
        if name not in DRIVER_ARGUMENTS and value not in (None, "")
    }
    user, password, database = (
        quote(options.pop(name, ""), safe="") for name in ("user", "password", "database")
    )
    host, port = options.pop("host", ""), options.pop("port", "")
    if unknown := sorted(options.keys() - set(PASSED_ON)):
        raise _unsupported(unknown[0])
    if "ssl_ca" in options and not (driver == "pymysql" and isinstance(ssl, Mapping)):
        options.setdefault("ssl_mode", "VERIFY_CA")  # only that form checks the host name by default
    if driver == "MySQLdb" and host in ("", "localhost") and port in ("", str(PORT)):
        host = port = ""  # mysqlclient uses the Unix socket then
    address = ""
    if "unix_socket" not in options and (host or (port and "read_default_file" not in options)):
        address = str(Host(host or "localhost", int(port) if port else None))
    login = user + (password and f":{password}")
    # The project writes to this database, so whichever server it leads to is the primary.
    query = urlencode(options | {"standby": "asynchronous"}, quote_via=quote)
    return f"mysql://{login and login + '@'}{address}/{database}?{query}"


def _with_ssl_options(given: dict[str, Any], ssl: Mapping[str, Any], *, is_pymysql: bool) -> dict[str, Any]:
    """Flatten the dictionary `ssl`. It can't weaken the other options, nor what PyMySQL derives from it."""
    nested = {f"ssl_{name.removeprefix('ssl-')}": value for name, value in ssl.items()}
    found = given | {SPELLINGS.get(name, name): value for name, value in nested.items()}
    found |= {name: value for name, value in given.items() if value} | {"ssl": None}
    if is_pymysql and ssl and not given.get("ssl_disabled"):  # it then requires TLS, and ignores any mode
        found |= {"ssl": True, "ssl_disabled": None}
        if str(found.get("ssl_mode")).upper() == "DISABLED":
            del found["ssl_mode"]
        if ssl.get("ca") and ssl.get("check_hostname", True):
            found["ssl_verify_identity"] = True
    return found


def _text(name: str, value: object) -> str:
    if isinstance(value, bool):
        return str(int(value))
    if isinstance(value, bytes):
        return value.decode()
    if isinstance(value, (str, int)) or hasattr(value, "__fspath__"):
        return str(value)
    raise _unsupported(name)


def _unsupported(name: str) -> InvalidInput:
    return InvalidInput(
        "DATABASES",
        f"has the option {name!r}, which the engine does not support",
        "remove it, or add INCUMBENT_URL to the settings",
    )
