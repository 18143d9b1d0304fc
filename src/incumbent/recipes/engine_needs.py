"""What the recipes with data need of their engine: checked when one is made, so that a program that cannot keep its word does not begin.

| recipe | the engine | up to |
|---|---|---|
| `CacheRing` | keeps what it acknowledged | 256 nodes |
| `Partitions` | the same | 64 nodes, 10,000,000 partitions, 16 replicas of each |
| `Standby` | the same | 16 replicas |

`fenced` stands for "keeps what it acknowledged". Redis declares it when the URL accepts its weak promises (accept=advisory). What a recipe writes
into one cell has to fit into the engine's: 256 KiB or more, so this matters for long names alone.
"""

from incumbent.engines.api import Guarantees
from incumbent.errors import InvalidInput, Unsupported
from incumbent.text import get_logger

logger = get_logger("incumbent.recipes")


def check_guarantees(recipe: str, guarantees: Guarantees) -> None:
    """Raises Unsupported for an engine that may forget who has the data."""
    if not guarantees.fenced:
        raise Unsupported(
            f"{recipe}: this engine can lose acknowledged writes, which can cause data loss; "
            "use another engine, or accept the risk (for Redis and MySQL, add accept=advisory to the URL)"
        )
    if not guarantees.linearizable:
        logger.warning("%s: acknowledged data may be lost if this engine fails over", recipe)


def check_cell(field: str, needed: int, guarantees: Guarantees, fix: str) -> None:
    """Raises InvalidInput when what a recipe may write is larger than the engine's cells."""
    if needed > guarantees.cell_bytes_max:
        problem = f"may need {needed} bytes in one stored value, but the engine's limit is {guarantees.cell_bytes_max}"
        raise InvalidInput(field, problem, fix)
