"""Finds the commands that messages mention, and lists the test that follows each piece of advice."""

import ast
import re
from collections import defaultdict

SUBCOMMAND = r"(engine \w+|cluster \w+|[\w{]+)"
MENTION = re.compile(rf"(?:`|[:,] |\b(?:[Rr]un|[Uu]se|[Ss]ee|[Tt]ry|with|sudo) )incumbent {SUBCOMMAND}")

ADVICE = "cli/test_advice.py::test_"
RECOVERY = "engines/cluster/test_recovery.py::test_"
FOLLOWED = {
    "cli/check/command.py: engine bump": [f"{ADVICE}bump_makes_tokens_rise"],
    "cli/cluster/command.py: cluster remove": ["cli/test_cluster_verbs.py::test_replace_reports"],
    "cli/cluster/command.py: cluster status": ["cli/test_cluster_verbs.py::test_init_reports"],
    "cli/cluster/command.py: engine bump": [f"{RECOVERY}tokens_rise_after_a_second_restore"],
    "cli/elections/command.py: why": [f"{ADVICE}why_names_the_leader"],
    "cli/elections/caveats.py: resign": [f"{ADVICE}resign_stops"],
    "cli/elections/caveats.py: resume": [f"{ADVICE}resume_ends"],
    "leadership/reports/shares.py: resume": ["recipes/share/test_simulated.py::test_no_key_gets_a_new_owner"],
    "leadership/reports/shares.py: undrain": [
        "recipes/share/test_simulated.py::test_a_drained_worker_gives_up"
    ],
    "engines/cluster/backup.py: cluster snapshot": [f"{ADVICE}snapshot_creates"],
    "engines/etcd/history.py: engine bump": ["engines/etcd/test_restored.py::test_who_was_connected_sees"],
    "engines/kubernetes/tokens.py: engine bump": [
        "engines/kubernetes/test_engine.py::test_a_token_that_would_not"
    ],
    "engines/kubernetes/history.py: engine bump": [
        "engines/kubernetes/test_restores.py::test_who_was_connected_leads"
    ],
    "engines/mysql/connection.py: engine bump": [
        "engines/mysql/test_restores.py::test_a_user_who_cannot_create"
    ],
    "engines/mysql/doctor.py: engine bump": [
        "engines/mysql/test_switchovers.py::test_a_server_is_followed_only",
        "engines/mysql/test_switchovers.py::test_a_side_of_a_mariadb_pair",
    ],
    "engines/mysql/store.py: engine bump": [f"{ADVICE}bump_lets_a_mysql_primary"],
    "engines/postgres/doctor.py: engine bump": [
        "engines/postgres/test_without_wal.py::test_the_guardian_and_a_bump"
    ],
    "engines/postgres/refusals.py: engine bump": [
        "engines/postgres/test_failures.py::test_a_schema_that_was_dropped"
    ],
    "engines/postgres/standbys.py: engine bump": [
        "engines/postgres/test_standbys.py::test_after_a_promotion_no_term"
    ],
    "engines/records/restores.py: engine bump": [
        "engines/mysql/test_switchovers.py::test_a_server_is_followed_only",
        f"{ADVICE}bump_lets_a_client_return",
    ],
    "engines/redis/recovery.py: engine bump": ["engines/redis/test_failures.py::test_data_that_went_back"],
    "engines/registry.py: doctor": [f"{ADVICE}doctor_shows_a_missing"],
    "engines/zookeeper/history.py: engine bump": [
        "engines/zookeeper/test_restored.py::test_a_connected_client_does_not"
    ]
    * 2,
    "engines/zookeeper/sessions.py: doctor": [f"{ADVICE}doctor_shows_the_limits"],
    "errors.py: engine bump": ["engines/test_moving.py::test_tokens_rise_over_a_move"],
    "guardian/container.py: guard": ["guardian/sidecar/test_advice.py::test_doctor_reports_a_container"],
    "leadership/campaign/active_term.py: why": [f"{ADVICE}why_describes"] * 2,
    "leadership/context.py: engine bump": [f"{RECOVERY}a_rebuilt_cluster"],
    "leadership/observe.py: engine bump": [f"{ADVICE}bump_lets_an_observer"],
    "leadership/reports/doctor.py: guard": [
        "guardian/sidecar/test_advice.py::test_doctor_reports_a_container"
    ],
    "leadership/reports/explanation.py: undrain": [f"{ADVICE}undrain_lets"] * 2,
    "leadership/reports/explanation.py: resign": [f"{ADVICE}resign_stops"],
    "leadership/reports/explanation.py: history": [f"{ADVICE}history_shows_the_gap"],
    "leadership/reports/explanation.py: resume": [f"{ADVICE}resume_ends"],
    "net/security.py: certificates": [f"{ADVICE}certificates_creates"],
    "node/capacity.py: prune": [f"{ADVICE}prune_makes_room"],
    "recipes/idle_semaphores.py: prune": [f"{ADVICE}prune_names_the_options"],
    "recipes/partitions/admin.py: remove": [f"{ADVICE}remove_restores"],
    "recipes/sequence.py: engine bump": [f"{ADVICE}bump_gives_a_sequence"],
    "recipes/standby/standby.py: engine bump": [f"{ADVICE}bump_lets_a_standby"],
    "recipes/standby/status.py: remove": ["recipes/standby/test_monitoring.py::test_a_replica_is_missing"],
    "run/entries.py: run": [f"{ADVICE}the_help_of_run"],
    "run/once_per.py: why": [f"{ADVICE}why_names_the_holder"],
    "run/options.py: run": [f"{ADVICE}run_works"] * 2,
    "voter/client/client.py: cluster digest": [f"{ADVICE}digest_shows"],
    "voter/client/operator.py: cluster status": [
        *[f"{ADVICE}status_shows"] * 3,
        "voter/test_live_majority.py::test_a_change_that_is_not_committed_in_time",
    ],
    "voter/client/operator.py: cluster restore": [f"{RECOVERY}a_survivors_directory"],
    "voter/client/operator.py: cluster init": [f"{ADVICE}init_forms"],
    "voter/cluster_formation.py: cluster replace": [f"{RECOVERY}an_embedded_voter_with_a_wiped_disk"],
    "voter/cluster_formation.py: cluster init": [f"{ADVICE}init_forms"],
    "voter/serving/operator_server.py: cluster status": [f"{ADVICE}status_shows"] * 2,
    "voter/transport/formation.py: cluster init": [f"{ADVICE}init_forms"],
    "voter/transport/formation.py: cluster add": [f"{ADVICE}add_or_replace"] * 2,
    "voter/transport/formation.py: cluster replace": [f"{ADVICE}add_or_replace"] * 2,
    "voter/voter.py: cluster": [f"{ADVICE}cluster_changes"],
}
"""For each message, the beginning of the id of a test that causes it and then does what it recommends."""
NOT_ADVICE = (
    "cli/__init__.py: COMMAND",
    "cli/elections/__init__.py: history",
    "cli/elections/__init__.py: status",
    "cli/elections/__init__.py: why",
    "engines/etcd/versions.py: ignores",
    "engines/etcd/versions.py: prevents",
    "engines/zookeeper/doctor.py: prune",
    "guardian/sidecar.py: guard",
    "leadership/campaign/active_term.py: evict",
    "leadership/reports/doctor.py: run",
    "run/launcher.py: run",
)
"""Help texts, and statements about a command."""
UNTESTED = {
    "recipes/partition_logs/following.py: engine bump": "no test gets an outdated table past the nodes' recovery",
    "recipes/partition_logs/leading.py: engine bump": "no test gets an outdated table past the nodes' recovery",
    "run/refusal.py: run": "it needs sudo",
}


def mentions(root):
    """Map "FILE: COMMAND" to the strings that mention it. Docstrings aren't messages."""
    found = defaultdict(list)
    for path in sorted(root.rglob("*.py")):
        if "incumbent " not in (source := path.read_text()):
            continue
        nodes = list(ast.walk(ast.parse(source)))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
                for command in MENTION.findall(node.value + "{"):  # the rest of an f-string may follow
                    found[f"{path.relative_to(root).as_posix()}: {command}"].append(node)
    return found
