"""Faults in the pickles that pass between releases."""

from tests.mutants.mutant import Mutant, suite


def mutant(name, file, text, instead, test):
    killer = suite(f"tests/releases/test_pickles.py::{test}")
    return Mutant(f"pickles: {name}", f"engines/{file}.py", text, instead, (killer,))


PICKLES = (
    mutant(
        "settings with shifted fields are used",
        "registry",
        "if not _is_complete(settings):",
        "if False:",
        "test_recorded_pickles_load_with_the_settings_of_their_urls",
    ),
    mutant(
        "complete settings are read again in another directory",
        "registry",
        "if not _is_complete(settings):",
        "if settings is not None:",
        "test_complete_settings_keep_the_password_file_of_the_writers_directory",
    ),
    mutant(
        "a new setting changes the default ids of jobs",
        "redis/settings",
        "    sentinel: SentinelSettings | None\n",
        "    sentinel: SentinelSettings | None\n    poll_s: float = 1.0\n",
        "test_jobs_with_new_or_unpickled_arguments_keep_their_default_ids",
    ),
)
