"""The recorder accepts only the right commit, and keeps the machine's identity out of the fixtures."""

import tarfile

import pytest

import incumbent
from incumbent.recipes.log.releases import PREVIOUS_RELEASE
from incumbent.system.clock import boot_id
from tests.releases import systems, workloads
from tests.releases.archives import write_archive
from tests.releases.record import version_problem
from tests.releases.trees import releases


@pytest.mark.parametrize(
    ("declared", "is_commit_given", "is_accepted"),
    [
        ("1.2.0", False, True),
        ("1.2.0.dev0", True, True),
        ("1.2.0rc1", True, True),
        ("1.2.0.dev0", False, False),
        ("1.3.0.dev0", True, False),
        ("1.2.1", True, False),
    ],
)
def test_commit_is_accepted_with_the_version_or_explicitly_with_its_prerelease(
    declared, is_commit_given, is_accepted
):
    problem = version_problem(f'__version__ = "{declared}"\n', "1.2.0", is_commit_given=is_commit_given)
    assert (problem is None) == is_accepted


@pytest.mark.slow
@pytest.mark.linux
async def test_archive_of_a_local_directory_has_no_boot_id_or_owner(tmp_path):
    await workloads.lead_once(systems.engine(tmp_path), "a")
    assert boot_id().encode() in (tmp_path / "engine/incumbent.db").read_bytes()
    write_archive(tmp_path / "engine.tar.xz", tmp_path, ["engine"])
    with tarfile.open(tmp_path / "engine.tar.xz") as archive:
        assert boot_id().encode() not in archive.extractfile("engine/incumbent.db").read()
        assert {(member.uid, member.uname) for member in archive} == {(0, "")}


def test_rejected_peers_are_told_the_release_before_this_one():
    """A release's own fixtures are recorded before its version is raised."""
    *_, before = (version for version in releases() if version != incumbent.__version__)
    assert before == PREVIOUS_RELEASE
