"""Every planted fault of the project, by subject. The one list: nothing else plants faults in the source."""

from typing import Final

from tests.mutants.catalogue.blocks import BLOCKS
from tests.mutants.catalogue.celery import CELERY
from tests.mutants.catalogue.clients import CLIENTS
from tests.mutants.catalogue.containers import CONTAINERS
from tests.mutants.catalogue.data_clients import DATA_CLIENTS
from tests.mutants.catalogue.disks import DISKS
from tests.mutants.catalogue.django import DJANGO
from tests.mutants.catalogue.doctors import DOCTORS
from tests.mutants.catalogue.elections import ELECTIONS
from tests.mutants.catalogue.engines import ENGINES
from tests.mutants.catalogue.etcd import ETCD
from tests.mutants.catalogue.fences import FENCES
from tests.mutants.catalogue.flow_control import FLOW_CONTROL
from tests.mutants.catalogue.frameworks import FRAMEWORKS
from tests.mutants.catalogue.gates import GATES
from tests.mutants.catalogue.guests import GUESTS
from tests.mutants.catalogue.hung_workers import HUNG_WORKERS
from tests.mutants.catalogue.kubernetes import KUBERNETES
from tests.mutants.catalogue.leaders import LEADERS
from tests.mutants.catalogue.leases import LEASES
from tests.mutants.catalogue.local import LOCAL
from tests.mutants.catalogue.logs import LOGS
from tests.mutants.catalogue.memberships import MEMBERSHIPS
from tests.mutants.catalogue.outlasting import OUTLASTING
from tests.mutants.catalogue.overdue import OVERDUE
from tests.mutants.catalogue.paxos import PAXOS
from tests.mutants.catalogue.pickles import PICKLES
from tests.mutants.catalogue.postgres import POSTGRES
from tests.mutants.catalogue.programs import PROGRAMS
from tests.mutants.catalogue.progress import PROGRESS
from tests.mutants.catalogue.quiet_locks import QUIET_LOCKS
from tests.mutants.catalogue.reads import READS
from tests.mutants.catalogue.recipes import RECIPES
from tests.mutants.catalogue.records import RECORDS
from tests.mutants.catalogue.redis import REDIS
from tests.mutants.catalogue.relays import RELAYS
from tests.mutants.catalogue.releases import RELEASES
from tests.mutants.catalogue.removals import REMOVALS
from tests.mutants.catalogue.replication import REPLICATION
from tests.mutants.catalogue.requests import REQUESTS
from tests.mutants.catalogue.restores import RESTORES
from tests.mutants.catalogue.resumes import RESUMES
from tests.mutants.catalogue.run_outcomes import RUN_OUTCOMES
from tests.mutants.catalogue.schedulers import SCHEDULERS
from tests.mutants.catalogue.servers import SERVERS
from tests.mutants.catalogue.shares import SHARES
from tests.mutants.catalogue.slow_disks import SLOW_WRITES
from tests.mutants.catalogue.snapshots import SNAPSHOTS
from tests.mutants.catalogue.standby_minimum import STANDBY_MINIMUM
from tests.mutants.catalogue.stop_snapshots import STOP_SNAPSHOTS
from tests.mutants.catalogue.stops import STOPS
from tests.mutants.catalogue.topologies import TOPOLOGIES
from tests.mutants.catalogue.transfers import TRANSFERS
from tests.mutants.catalogue.unaware_work import UNAWARE_WORK
from tests.mutants.catalogue.verbs import VERBS
from tests.mutants.catalogue.voter_bursts import VOTER_BURSTS
from tests.mutants.catalogue.waiters import WAITERS
from tests.mutants.catalogue.write_outages import WRITE_OUTAGES
from tests.mutants.catalogue.zab import ZAB
from tests.mutants.catalogue.zookeeper import ZOOKEEPER
from tests.mutants.mutant import Mutant

MUTANTS: Final[tuple[Mutant, ...]] = (
    *ELECTIONS,
    *LOGS,
    *DISKS,
    *SLOW_WRITES,
    *READS,
    *QUIET_LOCKS,
    *MEMBERSHIPS,
    *REMOVALS,
    *SNAPSHOTS,
    *TRANSFERS,
    *LEASES,
    *REQUESTS,
    *RELAYS,
    *VOTER_BURSTS,
    *RUN_OUTCOMES,
    *LEADERS,
    *BLOCKS,
    *UNAWARE_WORK,
    *RELEASES,
    *WAITERS,
    *OUTLASTING,
    *CLIENTS,
    *HUNG_WORKERS,
    *STOPS,
    *PICKLES,
    *OVERDUE,
    *WRITE_OUTAGES,
    *DJANGO,
    *PROGRAMS,
    *PROGRESS,
    *FRAMEWORKS,
    *GUESTS,
    *CELERY,
    *SCHEDULERS,
    *VERBS,
    *RESUMES,
    *RESTORES,
    *RECIPES,
    *ENGINES,
    *DOCTORS,
    *GATES,
    *ETCD,
    *KUBERNETES,
    *LOCAL,
    *CONTAINERS,
    *POSTGRES,
    *RECORDS,
    *REDIS,
    *SERVERS,
    *SHARES,
    *ZOOKEEPER,
    *ZAB,
    *FENCES,
    *REPLICATION,
    *STANDBY_MINIMUM,
    *STOP_SNAPSHOTS,
    *DATA_CLIENTS,
    *FLOW_CONTROL,
    *PAXOS,
    *TOPOLOGIES,
)
