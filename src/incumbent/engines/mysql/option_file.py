"""Reads the client's settings from a MySQL option file, as Django's `read_default_file` specifies one.

PyMySQL's own reader handles neither escapes nor comments at the end of a line, which changes passwords.
"""

import re
from typing import Final

from incumbent.errors import InvalidInput
from incumbent.system.textfile import read_text

FILE_BYTES_MAX: Final = 256 * 1024
GROUPS: Final = ("client", "client-server", "client-mariadb")
_ESCAPES: Final = {"b": "\b", "t": "\t", "n": "\n", "r": "\r", "s": " ", "\\": "\\", '"': '"', "'": "'"}
_BEFORE_COMMENT: Final = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|[^#])*""")


def read_option_file(file: str, group: str) -> dict[str, str]:
    """Return the options in GROUPS and in `group`, with underscores in their names. Raises InvalidInput."""
    options, is_wanted = dict[str, str](), False
    text = read_text("read_default_file", file, bytes_max=FILE_BYTES_MAX)
    for line in map(str.strip, text.split("\n")):
        if line.startswith("!"):  # the included file could specify another server
            raise InvalidInput(
                "read_default_file", f"{file} includes other files", "specify the file that has the settings"
            )
        if line.startswith("["):
            is_wanted = line[1:].partition("]")[0].strip().lower() in (*GROUPS, group.lower())
        elif is_wanted and not line.startswith(";") and (found := _BEFORE_COMMENT.match(line)):
            name, has_value, value = map(str.strip, found[0].partition("="))
            if len(value) > 1 and value[0] == value[-1] and value[0] in "'\"":
                value = value[1:-1]
            name = name.lower().replace("-", "_").removeprefix("loose_")
            if has_value:
                options[name] = re.sub(r"\\(.)", lambda escape: _ESCAPES.get(escape[1], escape[0]), value)
            elif name.startswith("ssl"):
                options[name] = "1"
    return options
