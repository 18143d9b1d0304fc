"""Faults in access rules, in the digests that compare states, and with two releases in one cluster."""

from typing import Final

from tests.mutants.mutant import Mutant, suite

TLS: Final = "net/tls.py"
ACCESS: Final = "voter/transport/access.py"
DIGEST: Final = "kv/digest.py"
DIGESTS: Final = "node/digests.py"
MACHINE: Final = "kv/machine.py"
OF_TLS: Final = (suite("tests/voter/test_tls.py"),)
OF_ACCESS: Final = (suite("tests/voter/test_access.py"),)
OF_DIGEST: Final = (suite("tests/kv/test_digest.py"),)
OF_DIGESTS: Final = (suite("tests/node/test_digests.py"),)
CAPACITY: Final = "node/capacity.py"
SLOTS: Final = "net/connection_slots.py"
VOTER_GREETING: Final = "voter/transport/greeting.py"
OF_CAPACITY: Final = (suite("tests/node/test_capacity.py"),)
OF_SLOTS: Final = (suite("tests/voter/test_transport.py"),)
OF_SECRETS: Final = (suite("tests/voter/test_secrets.py"),)
OF_LEVELS: Final = (suite("tests/node/test_levels.py", "tests/voter/test_levels.py"),)

GATES: Final[tuple[Mutant, ...]] = (
    Mutant(
        "a client shows its secret to whatever listens",
        VOTER_GREETING,
        "        connection.send(client_hello(self._cluster))",
        "        connection.send(client_hello(self._cluster, self._secrets))",
        OF_SECRETS,
    ),
    Mutant(
        "a secret is sent to another host without TLS",
        VOTER_GREETING,
        "if self._secrets and tls is None and not insecure:",
        "if False:",
        OF_SECRETS,
    ),
    Mutant(
        "a client with a secret accepts a cluster that has voters on other hosts",
        "engines/cluster/remote.py",
        "check_secret_stays_here(address for _, address in hello.addresses)",
        "pass",
        OF_SECRETS,
    ),
    Mutant(
        "an election without a rule is open beside those with one",
        ACCESS,
        "self._are_elections_open or _admits(",
        "not rules_for(election, self._rules) or _admits(",
        OF_ACCESS,
    ),
    Mutant(
        "a voter starts with rules but without TLS",
        "voter/config.py",
        "not config.insecure and config.allow:",
        "False:",
        OF_ACCESS,
    ),
    Mutant(
        "an empty TLS option turns TLS off",
        "engines/url.py",
        'raise InvalidInput(name, "is empty", "specify a value in the URL, or remove the option")',
        "continue",
        (suite("tests/security/test_options.py::test_an_empty_tls_option_is_rejected"),),
    ),
    Mutant(
        "empty TLS variables turn a voter's TLS off",
        "net/tls.py",
        "if all(value is None for value in said.values()):",
        "if not any(said.values()):",
        (suite("tests/security/test_options.py::test_empty_tls_variables_do_not_start_a_voter_without_tls"),),
    ),
    Mutant(
        "the dashboard accepts passwords from the network without TLS",
        "dashboard/server.py",
        "if self.tls_certificate is None and not self.insecure and",
        "if False and",
        (suite("tests/dashboard/test_options.py::test_passwords_beyond_loopback_need_tls_or_insecure"),),
    ),
    Mutant(
        "a replica without a node certificate accepts every client as a replica",
        "net/security.py",
        "if self.tls is not None and is_node and not self._patterns:",
        "if False:",
        (suite("tests/cli/test_advice.py::test_certificates_creates_a_node_certificate"),),
    ),
    Mutant(
        "a status line follows the backup on standard output",
        "cli/cluster/command.py",
        'sys.stderr if output.get("file") == STANDARD_OUTPUT else sys.stdout',
        "sys.stdout",
        (suite("tests/cli/test_cluster_verbs.py::test_a_snapshot_on_standard_output_can_be_restored"),),
    ),
    Mutant(
        "half of the voters are a majority for cluster status",
        "voter/client/majority.py",
        "> len(voters)",
        ">= len(voters)",
        (suite("tests/voter/test_majority.py"),),
    ),
    Mutant(
        "a restore continues without the record of earlier ones",
        "engines/cluster/backup.py",
        "incarnation = _highest_restored(backup.path, _incarnation_of(machine) + _count_restore(backup.path))",
        "incarnation = _incarnation_of(machine) + _count_restore(backup.path)",
        (
            suite(
                "tests/engines/cluster/test_recovery.py::test_a_damaged_record_of_restores_stops_the_restore"
            ),
        ),
    ),
    Mutant(
        "a newcomer replaces the newest connection",
        SLOTS,
        "        return next(key for key, slot in self._slots.items() if slot.host == busiest)",
        "        return [key for key, slot in self._slots.items() if slot.host == busiest][-1]",
        OF_SLOTS,
    ),
    Mutant(
        "sessions in flight do not count",
        CAPACITY,
        "                sessions = self._machine.lease_count + len(self._grants)",
        "                sessions = self._machine.lease_count",
        OF_CAPACITY,
    ),
    Mutant(
        "cells count against the budget of members",
        CAPACITY,
        "(self._machine.member_bytes if self.leased",
        "(self._machine.member_bytes + self._machine.cell_bytes if self.leased",
        OF_CAPACITY,
    ),
    Mutant(
        "pending cell writes count against the budget of members",
        CAPACITY,
        "most if budget.leased in kinds else 0",
        "most",
        OF_CAPACITY,
    ),
    Mutant(
        "two deletions of one key make room twice",
        CAPACITY,
        "            free = found.keys() - self._freed - freed",
        "            free = found.keys() - freed",
        OF_CAPACITY,
    ),
    Mutant(
        "any certificate of the authority speaks as a voter",
        "voter/transport/certificates.py",
        "    if names is None or hello.kind is not SpeakerKind.PEER or wanted.lower() in names:",
        "    if True:",
        OF_TLS,
    ),
    Mutant(
        "whoever is dialled passes for a voter",
        "voter/transport/certificates.py",
        "    if hello.kind is not SpeakerKind.PEER:",
        "    if False:",
        OF_TLS,
    ),
    Mutant(
        "a certificate of this node does for the cluster of another name",
        TLS,
        '    return f"{node}.{cluster}.{DOMAIN}"',
        '    return f"{node}.{DOMAIN}"',
        OF_TLS,
    ),
    Mutant(
        "nobody who dials has to show a certificate",
        TLS,
        "        context.verify_mode = ssl.CERT_REQUIRED",
        "        context.verify_mode = ssl.CERT_NONE",
        OF_TLS,
    ),
    Mutant(
        "a renewed certificate waits for a restart",
        TLS,
        "            if _stamps(self.files) != self._stamps:",
        "            if False:",
        OF_TLS,
    ),
    Mutant(
        "whoever shows no certificate speaks for no names and so for all",
        TLS,
        '    if transport.get_extra_info("ssl_object") is None:',
        "    if True:",
        OF_TLS,
    ),
    Mutant(
        "a rule for one election admits to all",
        ACCESS,
        '        if found := [rule for rule in by_name if _matches(name, rule.election or "")]:',
        "        if found := by_name:",
        OF_ACCESS,
    ),
    Mutant(
        "keys of several elections are nobody's",
        ACCESS,
        "            return False  # keys of several elections at once",
        "            return True",
        OF_ACCESS,
    ),
    Mutant(
        "everybody may write the cluster's own records",
        ACCESS,
        "            return not writes  # the",
        "            return True  # the",
        OF_ACCESS,
    ),
    Mutant(
        "a client whose name ends like a node's is a node",
        ACCESS,
        '        self._nodes = f".{cluster}.{DOMAIN}".lower()',
        '        self._nodes = f".{DOMAIN}".lower()',
        OF_ACCESS,
    ),
    Mutant(
        "as many secrets are tried as are shown",
        ACCESS,
        "tuple(map(_hash, secrets[:SECRETS_MAX]))",
        "tuple(map(_hash, secrets))",
        OF_ACCESS,
    ),
    Mutant(
        "whoever may lead an election may operate the cluster",
        ACCESS,
        "[rule for rule in rules if rule.election is None]",
        "list(rules)",
        OF_ACCESS,
    ),
    Mutant(
        "a rule does not cover the lock of its election",
        ACCESS,
        "    if slash and recipe in RECIPES:",
        "    if False:",
        OF_ACCESS,
    ),
    Mutant(
        "a rule does not cover the shards of its standby",
        ACCESS,
        'if is_shard or (recipe == "semaphore" and "/" in name):',
        'if recipe == "semaphore" and "/" in name:',
        (suite("tests/voter/test_recipe_access.py"),),
    ),
    Mutant(
        "the guardian gets relative paths",
        "engines/url.py",
        "option: path}, text=text)",
        "option: path})",
        (suite("tests/security/test_options.py"),),
    ),
    Mutant(
        "kazoo logs the password",
        "engines/zookeeper/kazoo_client.py",
        "record.levelno > logging.DEBUG",
        "True",
        (suite("tests/security/test_logins.py::test_no_logger_receives_the_password[url-zookeeper]"),),
    ),
    Mutant(
        "a certificate for any name is accepted",
        "engines/tls.py",
        "context.check_hostname = self.verify and self.check_hostname",
        "context.check_hostname = False",
        (
            suite(
                "tests/security/test_logins.py::test_every_kind_of_connection_rejects_a_wrong_certificate[redis-name]"
            ),
        ),
    ),
    Mutant(
        "a broken password function stops every login",
        "engines/password.py",
        "if (previous := self.text) != self._rejected:",
        "if not (previous := self.text):",
        (suite("tests/engines/test_password_function.py"),),
    ),
    Mutant(
        "an expired password is tried for every connection",
        "engines/password.py",
        "self._rejected = previous",
        "pass",
        (suite("tests/engines/test_password_function.py"),),
    ),
    Mutant(
        "the address check uses up an hourly limit",
        "engines/mysql/pool.py",
        "3600 / (CHECK_SHARE * current.hourly_limit)",
        "0",
        (suite("tests/engines/mysql/test_connecting.py"),),
    ),
    Mutant(
        "the address check repeats a rejected login",
        "engines/mysql/pool.py",
        "self._rejected[host] = password",
        "pass",
        (suite("tests/engines/mysql/test_connecting.py"),),
    ),
    Mutant(
        "a command that is done once asks nobody",
        ACCESS,
        "            yield from _touched(asked.command)",
        "            yield from ()",
        OF_ACCESS,
    ),
    Mutant(
        "what is deleted stays in the digest",
        DIGEST,
        "            self._sum -= self._hashes.pop(item, 0)",
        "            self._hashes.pop(item, 0)",
        OF_DIGEST,
    ),
    Mutant(
        "the digest forgets what is left of a lease",
        DIGEST,
        "    return lease, ttl_ns, left_ns, settled",
        "    return lease, ttl_ns, settled",
        OF_DIGEST,
    ),
    Mutant(
        "two versions of the digest look alike",
        DIGEST,
        "_encoder.encode((FORMAT, revision, level,",
        "_encoder.encode((revision, level,",
        OF_DIGEST,
    ),
    Mutant(
        "what waits to be hashed grows without end",
        DIGEST,
        "        if len(self.touched) > TOUCHED_MAX or self._bytes > TOUCHED_BYTES_MAX:",
        "        if False:",
        OF_DIGEST,
    ),
    Mutant(
        "after a restore the digest begins with nothing",
        DIGEST,
        "        self._sum = sum(hashes.values()) % _MODULUS",
        "        self._sum = 0",
        OF_DIGEST,
    ),
    Mutant(
        "one voter's digest is a majority",
        DIGESTS,
        "        majority = len(voters) // 2 + 1",
        "        majority = 1",
        OF_DIGESTS,
    ),
    Mutant(
        "who differs from the majority goes on",
        DIGESTS,
        "            if mine != most:",
        "            if False:",
        OF_DIGESTS,
    ),
    Mutant(
        "without a majority for a state everything is acknowledged",
        DIGESTS,
        "            self.split = index",
        "            pass",
        OF_DIGESTS,
    ),
    Mutant(
        "who reports twice counts as it said last",
        DIGESTS,
        "        self._told.setdefault(index, {}).setdefault(voter, digest)",
        "        self._told.setdefault(index, {})[voter] = digest",
        OF_DIGESTS,
    ),
    Mutant(
        "witnesses are asked for a state that they do not have",
        DIGESTS,
        "membership.voters - membership.witnesses)",
        "membership.voters)",
        OF_DIGESTS,
    ),
    Mutant(
        "states are judged while the members change",
        DIGESTS,
        "        if index in self._told and not membership.outgoing:",
        "        if index in self._told:",
        OF_DIGESTS,
    ),
    Mutant(
        "digests are remembered for ever",
        DIGESTS,
        "    while len(by_index) > INDEXES_MAX:",
        "    while False:",
        OF_DIGESTS,
    ),
    Mutant(
        "a command goes into the log that not every member can read",
        "node/node.py",
        "        if level_of(command) > self.machine.level:",
        "        if False:",
        OF_LEVELS,
    ),
    Mutant(
        "a command that is done once has no level",
        "kv/api.py",
        "type(command.command if isinstance(command, Once) else command)",
        "type(command)",
        OF_LEVELS,
    ),
    Mutant(
        "a member that is down reads everything",
        "voter/levels.py",
        "            return FIRST_LEVEL",
        "            continue",
        OF_LEVELS,
    ),
    Mutant(
        "a release reads on past what it cannot read",
        MACHINE,
        "        if level > LEVEL:",
        "        if False:",
        OF_LEVELS,
    ),
    Mutant(
        "a snapshot forgets the level",
        MACHINE,
        "            self._raise_level(loaded.level)",
        "            pass",
        OF_LEVELS,
    ),
)
