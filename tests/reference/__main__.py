"""``python -m tests.reference``: rewrite the generated parts of the pages in docs/reference."""

from tests.reference.pages import FOLDER, PARTS, updated

for name in PARTS:
    (FOLDER / name).write_text(updated(name, (FOLDER / name).read_text()))
