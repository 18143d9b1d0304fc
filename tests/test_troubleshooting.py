"""What the page of troubleshooting quotes is what the program says."""

import re

from incumbent import Reason, errors
from tests.examples import ROOT

_, MESSAGES = (ROOT / "docs/reference/errors.md").read_text().split("## Common messages")
PAGE = (ROOT / "docs/operations/troubleshooting.md").read_text() + MESSAGES
SOURCE = "".join(path.read_text() for path in (ROOT / "src").rglob("*.py"))


def test_quoted_messages_stand_in_the_source() -> None:
    quoted = re.findall(r'"([^"`\n]+)"', re.sub(r"```.*?```", "", PAGE, flags=re.DOTALL))
    assert len(quoted) >= 6
    assert [words for words in quoted if words not in SOURCE] == []


def test_reasons_and_errors_exist() -> None:
    _, _, reasons = PAGE.partition("| Reason | Cause | What to do |\n|---|---|---|\n")
    named = [
        word
        for row in reasons.split("\n\n")[0].splitlines()[:-1]
        for word in re.findall("`(\\w+)`", row.split("|")[1])
    ]
    assert set(named) <= set(Reason)
    assert len(named) > 5
    assert [name for name in re.findall(r"`([A-Z][a-z]+[A-Z]\w+)`", PAGE) if not hasattr(errors, name)] == []
