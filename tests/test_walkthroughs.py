"""The tutorials, typed as they are written."""

import pytest

from tests.examples import ROOT
from tests.walkthrough import follow


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.parametrize("name", ["cache", "matching_engine"])
def test_a_tutorial_works_as_it_is_written(name, tmp_path):
    assert follow(ROOT / f"docs/data/{name}.md", tmp_path) > 5


def test_another_output_is_found(tmp_path):
    page = tmp_path / "page.md"
    page.write_text(
        "```python\n# x.py\nprint(7001)\n```\n\n```console\n$ python x.py\n…\n$ echo [a] b\n[a] …\n```\n"
    )
    assert follow(page, tmp_path) == 2
    page.write_text("```console\n$ echo a\nb\n```\n")
    with pytest.raises(AssertionError, match="instead of"):
        follow(page, tmp_path)
