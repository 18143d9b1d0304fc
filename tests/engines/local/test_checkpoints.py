"""A process can open the directory while another one copies the log into the database."""

from incumbent.engines.local.directory import refuse_foreign_database
from tests.engines.leading import lead, opened

PAGE_BYTES = 4096


async def test_the_header_is_accepted_while_a_checkpoint_has_written_only_the_first_page(tmp_path):
    async with opened(f"local://{tmp_path}/x") as engine:
        await lead(engine)
    whole = (tmp_path / "x" / "incumbent.db").read_bytes()
    assert int.from_bytes(whole[28:32]) > 1  # the header's count of pages
    (begun := tmp_path / "begun.db").write_bytes(whole[:PAGE_BYTES])
    assert refuse_foreign_database(begun) is None
