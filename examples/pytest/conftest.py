# conftest.py
pytest_plugins = ["incumbent.contrib.pytest"]
