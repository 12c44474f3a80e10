"""The options of the part `costs`, and the order of a run."""

import gc
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.checks import Failure, require
from harness.resp import ReplyError

from ..publish import PAGE, destination
from ..servers import Peer
from ..tables import say
from . import forms, memory
from .cases import Case, DataSet
from .coverage import FAMILIES, require_covered
from .deployments import BASELINE, CLIENTS, SIHAI, Deployment, Product, on_one_core
from .results import Result, Turns, tables
from .scenarios import SCENARIOS, Scenario
from .templates import Source, command_names
from .turns import time_case

# There are thousands of rows, so a turn takes only this share of `--seconds`.
TURN_SHARE, TURN_SECONDS_MIN = 1 / 400, 0.01
TABLES, NODES = ["time", "memory"], [1, 3]


def add_costs_options(parser: ArgumentParser) -> None:
    group = parser.add_argument_group("the part 'costs'")
    selects = "only the rows whose names have all the words of one phrase, in any case"
    group.add_argument("--cases", nargs="+", metavar="PHRASE", default=[], help=selects)
    group.add_argument("--forms", nargs="+", choices=list(forms.OPERATIONS), default=list(forms.OPERATIONS))
    group.add_argument("--nodes", nargs="+", type=int, choices=NODES, default=NODES)
    group.add_argument("--tables", nargs="+", choices=TABLES, default=TABLES)
    group.add_argument("--seed", type=int, default=1, help="selects the sizes and the contents (1)")


def is_selected(name: str, phrases: Sequence[str]) -> bool:
    return not phrases or any(all(word in name.lower() for word in phrase.lower().split()) for phrase in phrases)


def of_costs(binary: Path, folder: Path, options: Namespace, *peers: Peer) -> list[str]:
    say("\nprocessor time per operation, and memory per element")
    out = destination(options)
    is_published = options.report or (out is not None and out.resolve() == PAGE)
    is_whole = (options.cases, options.forms, options.nodes, options.tables) == ([], [*forms.OPERATIONS], NODES, TABLES)
    require(
        is_whole or not is_published, "the page takes all of 'costs': leave out --cases, --forms, --nodes and --tables"
    )
    run = _Run(binary, folder, options, peers)
    times, sizes = [], []
    with ExitStack() as stack:
        # The requests are millions of objects without cycles, which the collector would only scan again and again.
        gc.disable()
        stack.callback(gc.enable)
        if "time" in options.tables:
            with on_one_core():
                times = [result for nodes in options.nodes for result in run.times(nodes)]
        if "memory" in options.tables:
            sizes = list(run.sizes())
    lines = [*tables("µs per operation", times, is_published), *tables("resident bytes", sizes, is_published)]
    if run.failures:
        say("\n".join(lines))
        raise Failure("\n".join(["these cases have failed, so no table is written:", *run.failures]))
    require(lines, "--cases selects nothing")
    return [*lines, _note(options, peers), ""]


def _note(options: Namespace, peers: Sequence[Peer]) -> str:
    sizes = forms.OPERATIONS
    return (
        f"Seed {options.seed}; {' and '.join(peer.name for peer in peers)}. Lower is better. Times are the processor "
        f"time of all servers, with up to {CLIENTS} clients; on three nodes a peer has two replicas. A pipeline has "
        f"{sizes[forms.PIPELINED]} operations, a MULTI {sizes[forms.MULTI]} and a script {sizes[forms.SCRIPT]}."
    )


class _Run:
    """Measures the selected rows. A row that fails goes into `failures`, and the others go on."""

    def __init__(self, binary: Path, folder: Path, options: Namespace, peers: Sequence[Peer]) -> None:
        self.failures: list[str] = []
        self._folder, self._options = folder, options
        self._products = [Product(SIHAI, binary)]
        if options.baseline:
            self._products.append(Product(BASELINE, options.baseline.resolve()))
        for peer in peers:
            has_module = options.json_module and peer.name.startswith("Redis")
            flags = ["--loadmodule", str(options.json_module.resolve())] if has_module else []
            self._products.append(Product(peer.name, Path(peer.path), flags))
        self._command_flags = {}
        for product in self._products:
            with ExitStack() as stack:
                empty = Deployment(stack, folder, product, 1, DataSet("no keys", "", 0))
                self._command_flags[product.name] = empty.command_flags()
        require_covered(self._command_flags[SIHAI])

    def times(self, nodes: int) -> Iterator[Result]:
        place = "" if nodes == 1 else ", three nodes"
        for family in FAMILIES:
            for data_set in family.data_sets:
                rows = {
                    f"{case.title} ({data_set.name}; {form}{place})": partial(self._case, case, form)
                    for case in family.cases
                    for form in self._options.forms
                    if forms.has_form(case, form, self._command_flags.values())
                }
                yield from self._on_data_set(data_set, nodes, rows)
        for data_set in dict.fromkeys(scenario.data_set for scenario in SCENARIOS):
            own = [scenario for scenario in SCENARIOS if scenario.data_set == data_set]
            rows = {f"{it.name} ({data_set.name}{place})": partial(self._scenario, it) for it in own}
            yield from self._on_data_set(data_set, nodes, rows)

    def sizes(self) -> Iterator[Result]:
        """The peer for memory is Valkey, if it is installed."""
        peers = [product for product in self._products if not product.is_sihai]
        peer = next((peer for peer in peers if peer.name.startswith("Valkey")), peers[0])
        for name, data_sets in memory.ROWS.items():
            if is_selected(name, self._options.cases):
                products = [it for it in self._able(data_sets[0].fill) if it.is_sihai or it == peer]
                sources = [Source(data_set, self._options.seed, self._options.quick) for data_set in data_sets]
                yield _announced(Result(name, memory.bytes_per_element(sources, products, self._folder)))

    def _on_data_set(self, data_set: DataSet, nodes: int, rows: dict[str, "partial[Turns]"]) -> Iterator[Result]:
        """The rows share servers. A failure may have spoiled the data, so the next row gets new servers."""
        waiting = [name for name in rows if is_selected(name, self._options.cases)]
        while waiting:
            with ExitStack() as stack:
                source = Source(data_set, self._options.seed, self._options.quick)
                sides = self._filled(stack, source, nodes)
                while waiting:
                    name = waiting.pop(0)
                    try:
                        yield _announced(Result(name, rows[name](source, sides)))
                    except (Failure, ReplyError) as failure:
                        self.failures.append(f"{name}: {failure}")
                        say(f"  FAILED {self.failures[-1]}")
                        break

    def _filled(self, stack: ExitStack, source: Source, nodes: int) -> list[Deployment]:
        data_set, commands = source.data_set, source.fill()
        products = self._able(data_set.first, data_set.create, data_set.fill, data_set.then)
        sides = [Deployment(stack, self._folder, product, nodes, data_set) for product in products]
        for side in sides:
            side.loader.pour(commands)
            side.connect(stack, data_set.idle_clients)
        return sides

    def _case(self, case: Case, form: str, source: Source, sides: Sequence[Deployment]) -> Turns:
        able = self._able(case.before, case.request, case.after)
        sides = [side for side in sides if side.product in able]
        turn_s = max(TURN_SECONDS_MIN, self._options.seconds * TURN_SHARE)
        return time_case(case, form, source, sides, self._options.pairs, turn_s)

    def _scenario(self, scenario: Scenario, source: Source, sides: Sequence[Deployment]) -> Turns:
        sides = [side for side in sides if scenario.has_peers or side.product.is_sihai]
        rounds = [[1e6 * scenario.turn(side, source) for side in sides] for _ in range(self._options.pairs)]
        return {side.product.name: [turns[at] for turns in rounds] for at, side in enumerate(sides)}

    def _able(self, *templates: str) -> list[Product]:
        """The products that have all commands of the templates."""
        names: set[str] = set().union(*map(command_names, templates))
        return [product for product in self._products if names <= self._command_flags[product.name].keys()]


def _announced(result: Result) -> Result:
    ratio = result.ratio()
    figures = ", ".join(f"{side} {result.figure(side)}" for side in result.turns)
    say(f"  {result.name}: {figures}" + (f": {ratio.median:.2f}×" if ratio else ""))
    return result
