"""Faults in the pickles that pass between releases."""

from tests.mutants.mutant import Mutant, suite


def mutant(name, text, instead, test):
    killer = suite(f"tests/releases/test_pickles.py::{test}")
    return Mutant(f"pickles: {name}", "engines/registry.py", text, instead, (killer,))


PICKLES = (
    mutant(
        "settings with shifted fields are used",
        "if not _is_complete(settings):",
        "if False:",
        "test_recorded_pickles_load_with_the_settings_of_their_urls",
    ),
    mutant(
        "complete settings are read again in another directory",
        "if not _is_complete(settings):",
        "if settings is not None:",
        "test_complete_settings_keep_the_password_file_of_the_writers_directory",
    ),
)
