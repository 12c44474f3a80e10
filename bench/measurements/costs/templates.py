"""Turns command templates into encoded requests, with sizes and contents drawn from a seed.

A template is split like a shell's command line, and ` ; ` separates commands. `<NAME>` is a variable of `Rows._draw`.
A variable has one value in all templates of an operation. A digit after its name, as in `<key2>`, draws another value.
The work is done by columns, one for each word, because that is several times as fast in Python.
"""

import base64
import functools
import itertools
import random
import re
import shlex
import time
from collections.abc import Iterable, Mapping, Sequence

from .cases import DataSet

Column = Sequence[bytes]

VARIABLE = re.compile(r"<([a-z]+\d?)>")
TAILS_PER_COMMAND = 500
# `--quick` divides the number of keys by this, in data sets that have many.
QUICK_DIVISOR = 50


@functools.cache
def parse(template: str) -> list[list[str]]:
    """The words of each command."""
    groups = itertools.groupby(shlex.split(template), lambda word: word == ";")
    return [list(words) for is_separator, words in groups if not is_separator]


def command_names(template: str) -> set[str]:
    return {words[0].lower() for words in parse(template)}


def joined(columns: Iterable[Column]) -> list[bytes]:
    return list(map(b"".join, zip(*columns, strict=True)))


class Source:
    """The sizes and the random contents of one data set. They depend only on the seed and the data set's name."""

    def __init__(self, data_set: DataSet, seed: int, quick: bool = False) -> None:
        self.data_set, self.chance = data_set, random.Random(f"{seed} {data_set.name}")
        self.keys = max(min(data_set.keys, 100), data_set.keys // QUICK_DIVISOR) if quick else data_set.keys
        self.elements = self.chance.randint(*data_set.elements)
        self.values = [self._text(*data_set.value_bytes) for _ in range(min(4096, 2**22 // data_set.value_bytes[1]))]
        self.member_prefix = self._text(2, 6)
        self.serials = itertools.count(10_000_000)
        # Variables whose value comes from outside, such as a script's digest.
        self.constants: dict[str, bytes] = {}

    def fill(self) -> list[bytes]:
        """The commands that create the data set."""
        data_set, each_key = self.data_set, Rows(self, self.keys, {"key": range(self.keys)})
        start = Rows(self, 1).commands(data_set.first) + each_key.commands(data_set.create)
        return start + (self._elements(each_key) if data_set.fill else []) + each_key.commands(data_set.then)

    def _elements(self, each_key: "Rows") -> list[bytes]:
        keys, elements = range(self.keys), range(self.elements)
        numbers = {"key": [key for key in keys for _ in elements], "index": [*elements] * self.keys}
        each_element = Rows(self, self.keys * self.elements, numbers)
        head, _, tail = self.data_set.fill.partition(" | ")
        if not tail:
            return each_element.commands(head)
        (head_words,), (tail_words,) = parse(head), parse(tail)
        tails, commands = joined(map(each_element.bulks, tail_words)), []
        for key, start in enumerate(joined(map(each_key.bulks, head_words))):
            own = tails[key * self.elements : (key + 1) * self.elements]
            for at in range(0, len(own), TAILS_PER_COMMAND):
                some = own[at : at + TAILS_PER_COMMAND]
                commands.append(b"*%d\r\n%b%b" % (len(head_words) + len(some) * len(tail_words), start, b"".join(some)))
        return commands

    def _text(self, shortest: int, longest: int) -> bytes:
        length = self.chance.randint(shortest, longest)
        return base64.b64encode(self.chance.randbytes(length), b"xy")[:length]


class Rows:
    """The variables of `count` operations. `numbers` dictates the keys or the indexes, which are otherwise drawn."""

    def __init__(self, source: Source, count: int, numbers: Mapping[str, Sequence[int]] | None = None) -> None:
        self.count, self._source = count, source
        self._numbers = dict(numbers or {})
        self._variables: dict[str, Column] = {}

    def commands(self, template: str) -> list[bytes]:
        """All commands, one operation after the other."""
        return list(itertools.chain.from_iterable(zip(*map(self.command, parse(template)), strict=True)))

    def command(self, words: Sequence[str]) -> Column:
        return joined([[b"*%d\r\n" % len(words)] * self.count, *map(self.bulks, words)])

    def bulks(self, word: str) -> Column:
        """One word of each operation, encoded as a bulk string."""
        pieces = VARIABLE.split(word)
        if len(pieces) == 1:
            return [b"$%d\r\n%b\r\n" % (len(word.encode()), word.encode())] * self.count
        # The variables' names are at the odd positions.
        columns = [self.variable(it) if at % 2 else [it.encode()] * self.count for at, it in enumerate(pieces) if it]
        return [b"$%d\r\n%b\r\n" % (len(text), text) for text in (joined(columns) if columns[1:] else columns[0])]

    def variable(self, name: str) -> Column:
        if name not in self._variables:
            kind = name.rstrip("0123456789")
            self._variables[name] = self._draw(kind, name.removeprefix(kind))
        return self._variables[name]

    def _draw(self, kind: str, digit: str) -> Column:
        source, chance, rows = self._source, self._source.chance, range(self.count)
        match kind:
            case "key":  # An existing key.
                return [b"key:%012d" % key for key in self._drawn_numbers(f"key{digit}", source.keys)]
            case "member":  # The existing member or field at <index>.
                return [b"%b:%06d" % (source.member_prefix, index) for index in self._indexes(digit)]
            case "index":  # The position of an element.
                return [b"%d" % index for index in self._indexes(digit)]
            case "end":  # The end of a range of ten elements from <index>.
                return [b"%d" % (index + 9) for index in self._indexes(digit)]
            case "size":  # The number of elements in a key.
                return [b"%d" % source.elements] * self.count
            case "fresh":  # A name that no key or member has. The odd factor scatters the names without repeating one.
                return [b"new:%08x" % (next(source.serials) * 0x9E3779B1 % 2**32) for _ in rows]
            case "serial":  # A number above all earlier ones, and above every index.
                return [b"%d" % next(source.serials) for _ in rows]
            case "value":
                return chance.choices(source.values, k=self.count)
            case "number":
                return [b"%d" % number for number in chance.choices(range(100_000, 1_000_000), k=self.count)]
            case "degrees":  # A longitude or a latitude, in a square of about 100 km.
                return [b"%.5f" % (10 + chance.random()) for _ in rows]
            case "future":  # A Unix time in seconds that no run reaches.
                return [b"%d" % (time.time() + 100_000 + chance.randrange(100_000)) for _ in rows]
            case _:
                return [source.constants[kind + digit]] * self.count

    def _indexes(self, digit: str) -> Sequence[int]:
        return self._drawn_numbers(f"index{digit}", self._source.elements)

    def _drawn_numbers(self, name: str, bound: int) -> Sequence[int]:
        """A second key differs from the first, so that no operation combines a key with itself."""
        if name not in self._numbers:
            if name == "key2" and bound > 1:
                steps = self._source.chance.choices(range(1, bound), k=self.count)
                firsts = self._drawn_numbers("key", bound)
                self._numbers[name] = [(first + step) % bound for first, step in zip(firsts, steps, strict=True)]
            else:
                self._numbers[name] = self._source.chance.choices(range(bound), k=self.count)
        return self._numbers[name]
