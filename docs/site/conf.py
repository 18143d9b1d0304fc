"""Sphinx settings. The source directory is the repository's root, so links work here and on a code host."""

import gc
import sys
from pathlib import Path

import incumbent

sys.path.insert(0, str(Path(__file__).parent))
gc.set_threshold(100_000)  # the build creates many objects that stay alive

project = html_title = "incumbent"
version = release = incumbent.__version__
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon", "manual"]

root_doc = "README"
include_patterns = ["*.md", "docs/**", "examples/**", "bench/RESULTS.md"]
exclude_patterns = [".*", "build", "src", "tests", "docs/site"]
myst_heading_anchors = 4

default_role = "code"
autodoc_default_options = {"undoc-members": True}
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
autodoc_mock_imports = ["django"]  # it can't be imported without a project's settings
napoleon_use_ivar = True
python_use_unqualified_type_names = True
maximum_signature_line_length = 90
add_module_names = False
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_show_copyright = False

# Earlier addresses below docs/, and the pages that replace them.
redirects = {
    "compatibility": "operations/upgrading",
    "dashboard": "operations/dashboard",
    "deployment": "operations/deployment",
    "elections": "guides/elections",
    "engines/cluster": "cluster/README",
    "engines/managed": "engines/README",
    "engines/moving": "operations/recovery",
    "failover": "guides/failover",
    "fencing": "guides/fencing",
    "frameworks": "frameworks/README",
    "guarantees": "start/guarantees",
    "how-it-works": "start/concepts",
    "installation": "start/install",
    "internals/consensus": "internals/architecture",
    "internals/promises": "internals/testing",
    "internals/records": "internals/architecture",
    "internals/servers": "internals/architecture",
    "load-balancers": "guides/services",
    "locks": "guides/locks",
    "monitoring": "operations/monitoring",
    "operate": "operations/commands",
    "other-locks": "guides/other-locks",
    "partitions": "data/log",
    "performance": "reference/performance",
    "platforms": "start/install",
    "production": "start/production",
    "protocols": "cluster/protocols",
    "recipes": "guides/recipes",
    "reference/README": "reference/api",
    "reference/elections": "guides/elections",
    "run": "guides/cron",
    "run-as-a-service": "guides/services",
    "schedules": "guides/schedules",
    "security": "operations/security",
    "shutdown": "start/production",
    "standby": "data/standby",
    "troubleshooting": "operations/troubleshooting",
    "tutorial": "start/tutorial",
    "tutorials/cache": "data/cache",
    "tutorials/matching_engine": "data/matching_engine",
    "tutorials/message_log": "data/log",
    "upgrading": "operations/upgrading",
    "write-primary": "guides/write-primary",
}
