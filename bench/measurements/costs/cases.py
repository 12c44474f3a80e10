"""The types that describe a case and its data. `templates` explains the notation of their commands."""

from collections.abc import Sequence
from dataclasses import dataclass

# The values of `Case.tolerates`. Each has the first bytes of the replies that it allows.
ZERO, NOTHING = ":", ":$*"


@dataclass(frozen=True)
class DataSet:
    """Keys of one type. The seed selects one number of `elements` from its range, and each value's length.

    `fill` runs for each element of each key. If it has the form `HEAD | TAIL`, one command carries the tails of many
    elements. `first` runs once at the start. `create` runs for each key before `fill`, and `then` after it. `length` is
    the command that counts a key's elements.
    """

    name: str
    fill: str
    keys: int
    elements: tuple[int, int] = (1, 1)
    value_bytes: tuple[int, int] = (8, 32)
    first: str = ""
    create: str = ""
    then: str = ""
    length: str = ""
    is_available: bool = False
    shards: int | None = None
    idle_clients: int = 0
    operations_max: int = 6400


@dataclass(frozen=True)
class Case:
    """One operation. Its `request` may have several commands.

    All of a turn's `before` commands run ahead of its requests, and all `after` commands follow them. Neither is
    timed, and together they keep the data set's size. A nil, an empty array or an integer below 1 anywhere in a reply
    fails the case unless it `tolerates` that, because such a reply usually means that the request found no work.
    """

    request: str
    before: str = ""
    after: str = ""
    tolerates: str = ""
    name: str = ""
    # The scripts that the request names as <sha> and <sha2>.
    scripts: Sequence[str] = ()
    # Whether the request can be part of a transaction or a script.
    nests: bool = True

    @property
    def title(self) -> str:
        return self.name or self.request.replace("<", "").replace(">", "").replace(" ;", ",")


@dataclass(frozen=True)
class Family:
    """Cases that run in order on each data set. A case that replaces the original elements must come last."""

    data_sets: Sequence[DataSet]
    cases: Sequence[Case]


def reads(*requests: str, tolerates: str = "") -> list[Case]:
    """Cases that need no commands before or after them."""
    return [Case(request, tolerates=tolerates) for request in requests]


def prepared(before: str, *requests: str, tolerates: str = "") -> list[Case]:
    """Cases whose requests consume what `before` adds."""
    return [Case(request, before=before, tolerates=tolerates) for request in requests]


def undone(after: str, *requests: str, tolerates: str = "") -> list[Case]:
    """Cases whose additions `after` removes."""
    return [Case(request, after=after, tolerates=tolerates) for request in requests]
