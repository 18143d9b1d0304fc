"""All commands of stories: their names, their arguments, and what they do."""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from incumbent.consensus.api import (
    DurableRecord,
    MembershipChange,
    MembershipProposed,
    PeerLost,
    Proposed,
    ReadRequested,
    Role,
    SnapshotTaken,
    TransferRequested,
)
from incumbent.errors import InvalidInput
from incumbent.ids import Index, NodeId
from tests.sim.stories import setup as casting
from tests.sim.stories import words
from tests.sim.stories.arguments import Arguments
from tests.sim.stories.cluster import StoryCluster


class CommandSpec(NamedTuple):
    usage: str  # begins with the name
    meaning: str
    do: Callable[[StoryCluster, Arguments], None]

    @property
    def name(self) -> str:
        return self.usage.partition(" ")[0]


# --- time ---------------------------------------------------------------------------------------------------------------


def _wait(story: StoryCluster, arguments: Arguments) -> None:
    duration_ns = arguments.duration_ns()
    arguments.end()
    story.pass_time(duration_ns, settling=False)


def _run(story: StoryCluster, arguments: Arguments) -> None:
    duration_ns = arguments.duration_ns()
    arguments.end()
    story.pass_time(duration_ns, settling=True)


def _campaign(story: StoryCluster, arguments: Arguments) -> None:
    node = story.running(arguments.take("a node"))
    arguments.end()
    assert node.replica is not None
    if node.replica.state.role is Role.LEADER:
        raise InvalidInput("command", f"{node.me} leads", "let time pass with `wait`")
    story.now_ns = max(story.now_ns, node.replica.state.election_ns)
    story.ring(node)


def _elect(story: StoryCluster, arguments: Arguments) -> None:
    _campaign(story, arguments)
    story.settle()


# --- the network --------------------------------------------------------------------------------------------------------


def _deliver(story: StoryCluster, arguments: Arguments) -> None:
    for wire in story.selected(arguments.selection(story.nodes)):
        story.arrive(wire)


def _drop(story: StoryCluster, arguments: Arguments) -> None:
    for wire in story.selected(arguments.selection(story.nodes)):
        story.remove(wire)


def _duplicate(story: StoryCluster, arguments: Arguments) -> None:
    story.duplicate(arguments.selection(story.nodes))


def _hold(story: StoryCluster, arguments: Arguments) -> None:
    for wire in story.selected(arguments.selection(story.nodes)):
        wire.held = True


def _damage(story: StoryCluster, arguments: Arguments) -> None:
    story.damage(arguments.selection(story.nodes))


def _settle(story: StoryCluster, arguments: Arguments) -> None:
    arguments.end()
    story.settle()


def _cut(story: StoryCluster, arguments: Arguments) -> None:
    names = arguments.rest()
    nodes = set(story.nodes)
    if len(names) == 1 and "->" in names[0]:
        left, _, right = names[0].partition("->")
        froms, tos = ({story.node(name).me} if name else nodes for name in (left, right))
        story.cut({(one, other) for one in froms for other in tos if one != other})
        return
    group = {story.node(name).me for name in names}
    if not group:
        raise InvalidInput("command", "no node is named", "name the nodes to cut off, or a link like a->b")
    story.cut({pair for one in group for other in nodes - group for pair in ((one, other), (other, one))})


def _heal(story: StoryCluster, arguments: Arguments) -> None:
    arguments.end()
    story.cuts = set()


# --- requests -----------------------------------------------------------------------------------------------------------


def _propose(story: StoryCluster, arguments: Arguments) -> None:
    node = story.running(arguments.take("a node"))
    texts = arguments.rest()
    if not texts:
        raise InvalidInput("command", "nothing is proposed", 'write it like propose a "x"')
    for text in texts:
        request = story.request()
        story.do(node, f'propose #{request} "{text}"', Proposed(request, text.encode()))


def _read(story: StoryCluster, arguments: Arguments) -> None:
    node = story.running(arguments.take("a node"))
    arguments.end()
    request = story.request()
    story.do(node, f"read #{request}", ReadRequested(request))


def _transfer(story: StoryCluster, arguments: Arguments) -> None:
    node = story.running(arguments.take("a node"))
    arguments.expect("to")
    to = story.node(arguments.take("a node"))
    arguments.end()
    request = story.request()
    story.do(node, f"transfer #{request} to {to.me}", TransferRequested(request, to.me))


def _change(story: StoryCluster, arguments: Arguments) -> None:
    node = story.running(arguments.take("a node"))
    arguments.expect("to")
    found = arguments.sections("voters", ("learners", "witnesses"))
    groups = [frozenset(NodeId(n) for n in found.get(g, ())) for g in ("voters", "learners", "witnesses")]
    wanted = MembershipChange(*groups)
    request = story.request()
    story.do(node, f"change #{request}", MembershipProposed(request, wanted))


def _snapshot(story: StoryCluster, arguments: Arguments) -> None:
    node = story.running(arguments.take("a node"))
    assert node.replica is not None
    index = node.replica.state.applied
    if arguments.follows("at"):
        index = Index(arguments.number("an index"))
    arguments.end()
    story.do(node, f"snapshot at {index}", SnapshotTaken(index, b"state@%d" % index))


def _hint(story: StoryCluster, arguments: Arguments) -> None:
    node = story.running(arguments.take("a node"))
    arguments.expect("lost")
    peer = story.node(arguments.take("a node"))
    arguments.end()
    story.do(node, f"lost the connection to {peer.me}", PeerLost(peer.me))


# --- processes and disks ------------------------------------------------------------------------------------------------


def _crash(story: StoryCluster, arguments: Arguments) -> None:
    node = story.running(arguments.take("a node"))
    if arguments.follows("after"):
        moment = arguments.take("'write' or 'send'")
        if moment not in ("write", "send"):
            raise InvalidInput(
                "command", f"{moment!r} is not a valid moment", "write 'after write' or 'after send'"
            )
        if node.outstanding is None:
            raise InvalidInput("command", f"{node.me} is not writing", f"stall {node.me} before it writes")
        parts = node.write() + (node.send_rest(story.send) if moment == "send" else [])
        story.tell_of(node.me, f"crashes after the {moment}", parts)
    else:
        lost = node.outstanding is not None
        story.tell_of(node.me, "crashes, and what it was writing is lost" if lost else "crashes")
    arguments.end()
    node.stop()


def _restart(story: StoryCluster, arguments: Arguments) -> None:
    node = story.node(arguments.take("a node"))
    arguments.end()
    if node.replica is not None:
        raise InvalidInput("command", f"{node.me} runs", f"crash {node.me} first")
    node.start(story.now_ns)
    story.resume(node, "starts", lambda: node.duties(story.send))


def _stall(story: StoryCluster, arguments: Arguments) -> None:
    node = story.node(arguments.take("a node"))
    arguments.end()
    node.stalled = True


def _unstall(story: StoryCluster, arguments: Arguments) -> None:
    node = story.node(arguments.take("a node"))
    arguments.end()
    node.stalled = False
    if node.outstanding is not None:
        story.resume(node, "the disk answers", lambda: node.finish(story.send) + node.duties(story.send))


def _forget(story: StoryCluster, arguments: Arguments) -> None:
    node = story.node(arguments.take("a node"))
    arguments.expect("from")
    first = arguments.number("an index")
    arguments.end()
    if node.replica is not None:
        raise InvalidInput("command", f"{node.me} runs", f"crash {node.me} first")
    node.disk.apply(DurableRecord(truncate_from=Index(first)))


# --- looking ------------------------------------------------------------------------------------------------------------


def _show(story: StoryCluster, arguments: Arguments) -> None:
    if arguments.follows("messages"):
        lines = [
            f"{wire.sender}→{wire.to} {words.of_message(wire.message)}" + (" (held)" if wire.held else "")
            for wire in story.wires
        ]
    else:
        lines = [casting.of_node(node) for node in story.nodes.values()]
    arguments.end()
    for line in lines:
        story.tell(line)


COMMANDS: Final[Mapping[str, CommandSpec]] = {
    command.name: command
    for command in (
        CommandSpec(
            "cluster NODES [protocol NAME] [learners NODES] [witnesses NODES] [logs NODE=TERMS…] [terms NODE=TERM…]"
            " [priorities NODE=NUMBER…] [limits NAME=NUMBER…] [timing NAME=DURATION…]",
            "creates the cluster; the first command, and only once",
            casting.cluster,
        ),
        CommandSpec("join NODE", "a new node with an empty disk, which the membership does not name yet", casting.join),
        CommandSpec("wait DURATION", "time passes, alarms ring, and no message arrives", _wait),
        CommandSpec("run DURATION", "time passes, alarms ring, and messages arrive at once", _run),
        CommandSpec("campaign NODE", "time passes up to the node's election timeout; only its alarm rings", _campaign),
        CommandSpec("elect NODE", "the same, then everything settles", _elect),
        CommandSpec("settle", "all messages that are not held arrive, and those that follow from them", _settle),
        CommandSpec("deliver [LINK] [KIND]", "these messages arrive, but not those that follow from them", _deliver),
        CommandSpec("drop [LINK] [KIND]", "they are lost", _drop),
        CommandSpec("duplicate [LINK] [KIND]", "each will arrive once more", _duplicate),
        CommandSpec("hold [LINK] [KIND]", "they are held back until `deliver`", _hold),
        CommandSpec("damage [LINK]", "the parts of snapshots among them are damaged", _damage),
        CommandSpec("cut NODES or LINK", "nothing passes between these nodes and the others, or over this link", _cut),
        CommandSpec("heal", "all links work again", _heal),
        CommandSpec('propose NODE "TEXT"…', "one proposal for each text", _propose),
        CommandSpec("read NODE", "asks for a linearizable read", _read),
        CommandSpec("transfer NODE to NODE", "asks the first to hand leadership to the second", _transfer),
        CommandSpec("change NODE to NODES [learners NODES] [witnesses NODES]", "asks for this membership", _change),
        CommandSpec("snapshot NODE [at INDEX]", "the machine's state after INDEX, or after what is applied", _snapshot),
        CommandSpec("hint NODE lost NODE", "the first is told that the second's connection has closed", _hint),
        CommandSpec("crash NODE [after write or send]", "only durable data stays; the crash may come after a stalled write, or after its messages are sent", _crash),
        CommandSpec("restart NODE", "starts again with the data on its disk", _restart),
        CommandSpec("stall NODE", "its writes do not become durable from now on", _stall),
        CommandSpec("unstall NODE", "its disk works again, and the node continues", _unstall),
        CommandSpec("forget NODE from INDEX", "the disk of a stopped node loses its entries from INDEX on", _forget),
        CommandSpec("show [messages]", "a line for each node, or for each message on its way", _show),
    )
}  # fmt: skip


def perform(story: StoryCluster, text: str) -> list[str]:
    """Run one command and return its trace. Raises InvalidInput if it has an error."""
    name, _, rest = text.partition(" ")
    quietly = name == "quietly"
    if quietly:
        name, _, rest = rest.partition(" ")
    command = COMMANDS.get(name)
    if command is None:
        raise InvalidInput(
            "command", f"there is no command {name!r}", f"one of quietly, {', '.join(COMMANDS)}"
        )
    if story.terms is None and command.do is not casting.cluster:
        raise InvalidInput("command", "there is no cluster yet", "begin with `cluster a b c`")
    command.do(story, Arguments(rest))
    lines = story.take_lines()
    return [] if quietly else lines
