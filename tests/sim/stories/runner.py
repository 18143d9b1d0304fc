"""Run a story, and compare its trace with the expected one."""

from difflib import unified_diff

from tests.sim.stories.cluster import StoryCluster
from tests.sim.stories.commands import perform
from tests.sim.stories.language import parse


def retell(name: str, text: str) -> str:
    """The text of the story with its present trace.

    Raises InvalidInput, with file and line, if the story has an error. Raises InvariantViolated, with the command in a note,
    if a predicate fails: such a trace is never written down as expected.
    """
    story = StoryCluster()
    return parse(name, text).told(lambda command: perform(story, command))


def difference(name: str, text: str) -> str:
    """The differences between the expected and the present trace. Empty if there are none."""
    lines = unified_diff(
        text.splitlines(keepends=True),
        retell(name, text).splitlines(keepends=True),
        f"{name} (expected)",
        f"{name} (today)",
    )
    return "".join(lines)
