"""Tests of the reports, and of the part `costs`. Run `python3 -m unittest bench.measurements.tests` in the repository."""

import os
import subprocess
import sys
import tempfile
import time
import unittest
from argparse import Namespace
from pathlib import Path

from harness.checks import Failure
from harness.clocks import ProcessorClock
from harness.resp import encode

from . import builds, pages, publish
from .costs import coverage, forms, results
from .costs.cases import NOTHING, ZERO, DataSet
from .costs.connections import Replies
from .costs.part import is_selected
from .costs.templates import Rows, Source
from .provenance import ROOT, machine
from .tables import Ratio


class Ratios(unittest.TestCase):
    def test_rounds_that_agree_give_their_median(self) -> None:
        ratio = Ratio([100, 210, 120], [100, 200, 100])
        self.assertEqual((str(ratio), ratio.headline), ("**1.05** (1.00–1.20)", "1.05"))

    def test_rounds_that_disagree_give_only_their_range(self) -> None:
        ratio = Ratio([100, 210, 121], [100, 200, 100])
        self.assertEqual((str(ratio), ratio.headline), ("1.00–1.21", "1.00–1.21"))


class Reports(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.page = self.folder / "page.md"

    def test_a_test_build_is_refused_before_any_peer_is_needed(self) -> None:
        binary = self._stand_in("a", "sihai 1.0.0\ntest build: planted bugs")
        self.assertIn("(test build: planted bugs), so nothing was measured", self._refusal(binary, "--report"))

    def test_a_shipped_build_is_accepted(self) -> None:
        self.assertEqual(builds.require_shipped(self._stand_in("a")).version, "sihai 1.0.0")

    def test_another_program_is_refused(self) -> None:
        self.assertIn("isn't Sihai", self._refusal(self._stand_in("a", ""), "--report"))

    def test_other_numbers_of_rounds_and_shorter_rounds_are_refused(self) -> None:
        for flag in ("--pairs=1", "--seconds=0.7"):
            self.assertIn("rounds of at least", self._refusal(self._stand_in("a"), "--report", flag))

    def test_a_report_takes_no_table_from_another_build_of_the_same_version(self) -> None:
        own, other = self._stand_in("a"), self._stand_in("b")
        pages.write(self.page, "run", [f"- Measured: {builds.identify(own)}"])
        builds.require_same_as_report(own, self.page)
        self.assertIn("another build", self._refusal(other, "--only=threads", f"--out={self.page}"))

    def test_a_new_report_keeps_no_older_table(self) -> None:
        self.page.write_text(publish.PAGE.read_text())
        publish.write_page(self.page, [["new"]] * len(publish.SECTIONS))
        self.assertNotIn("---:|", self.page.read_text())

    def test_a_report_describes_only_parts_with_its_machine_and_rounds(self) -> None:
        def describes(pairs: int = 5, seconds: float = 5.0, quick: bool = False) -> bool:
            options = Namespace(scratch=self.folder, pairs=pairs, seconds=seconds, quick=quick)
            return publish.report_describes(self.page, options)

        self.assertFalse(describes())
        rounds = "- Rounds: 5 of about 5 s, but 3 for latency, restart and failover."
        pages.write(self.page, "run", [f"- Machine: {machine(self.folder)}.", rounds])
        self.assertTrue(describes())
        self.assertFalse(describes(pairs=3) or describes(seconds=2.0) or describes(quick=True))
        pages.write(self.page, "run", ["- Machine: another.", rounds])
        self.assertFalse(describes())

    def _stand_in(self, name: str, version: str = "sihai 1.0.0") -> Path:
        path = self.folder / name
        path.write_text(f"#!/bin/sh\n# {name}\necho '{version}'\n")
        path.chmod(0o755)
        return path

    def _refusal(self, binary: Path, *flags: str) -> str:
        """No peer is on its PATH, so it can't start to measure."""
        command = [sys.executable, "-B", str(ROOT / "bench/run"), f"--sihai={binary}", *flags]
        done = subprocess.run(command, env={"PATH": str(self.folder)}, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 1, done.stderr)
        return done.stderr


class CostRequests(unittest.TestCase):
    HASHES = DataSet("hashes", "HSET <key> | <member> <value>", 3, (600, 900))

    def test_the_seed_alone_decides_sizes_and_contents(self) -> None:
        first, again, other = (Source(self.HASHES, seed) for seed in (1, 1, 2))
        self.assertEqual(first.fill(), again.fill())
        self.assertNotEqual(first.elements, other.elements)
        self.assertNotEqual(first.values, other.values)

    def test_a_fill_writes_every_member_of_every_key_once(self) -> None:
        source = Source(self.HASHES, 1)
        written = []
        for command in source.fill():
            head, *lines = command.split(b"\r\n")
            _, key, *fields = words = lines[1::2]
            self.assertEqual(head, b"*%d" % len(words))
            written += [(key, member) for member in fields[::2]]
        self.assertEqual((len(written), len(set(written))), (3 * source.elements,) * 2)
        rows = Rows(source, 100)
        self.assertLessEqual(set(zip(rows.variable("key"), rows.variable("member"), strict=True)), set(written))

    def test_an_operation_has_the_same_variables_in_all_its_templates(self) -> None:
        rows = Rows(Source(self.HASHES, 1), 50)
        names = rows.variable("fresh")
        self.assertEqual(len(set(names)), 50)
        wanted = [command for name in names for command in (encode("SET", name, b"a " + name), encode("DEL", name))]
        self.assertEqual(rows.commands("SET <fresh> 'a <fresh>' ; DEL <fresh>"), wanted)

    def test_a_second_key_is_another_key(self) -> None:
        rows = Rows(Source(self.HASHES, 1), 100)
        self.assertFalse(any(a == b for a, b in zip(rows.variable("key"), rows.variable("key2"), strict=True)))

    def test_every_form_sends_the_same_operations(self) -> None:
        rows, request = Rows(Source(self.HASHES, 1), 16), "HGET <key> <member>"
        keys, members, commands = rows.variable("key"), rows.variable("member"), rows.commands(request)
        self.assertEqual(forms.batches(forms.ALONE, request, rows), [(command, 1) for command in commands])
        self.assertEqual(forms.batches(forms.PIPELINED, request, rows), [(b"".join(commands), 16)])
        transaction = b"".join([encode("MULTI"), *commands[12:], encode("EXEC")])
        self.assertEqual(forms.batches(forms.MULTI, request, rows)[3:], [(transaction, 6)])
        script = forms.script_of(request)
        call = encode("EVALSHA", forms.digest(script), 4, *keys[12:], *members[12:])
        self.assertEqual(forms.batches(forms.SCRIPT, request, rows)[3:], [(call, 1)])
        self.assertTrue(script.endswith("redis.call('HGET', KEYS[4], ARGV[4])}"))


class CostReplies(unittest.TestCase):
    def test_the_end_of_the_replies_is_found_wherever_they_are_cut(self) -> None:
        data = b"+OK\r\n*2\r\n*1\r\n:12\r\n$0\r\n\r\n$10\r\n\r\n-ERR\r\n:0\r\n"
        for size in range(1, len(data) + 1):
            replies = Replies(3, "")
            *earlier, last = [replies.feed(data[at : at + size]) for at in range(0, len(data), size)]
            self.assertEqual((any(earlier), last, replies.fault), (False, True, b""))

    def test_errors_always_fail_and_empty_replies_unless_they_are_tolerated(self) -> None:
        for reply, fails_under in {
            b"-ERR no": ["", ZERO, NOTHING],
            b"$-1": ["", ZERO],
            b"*-1": ["", ZERO],
            b"*0": ["", ZERO],
            b":0": [""],
            b":-2": [""],
        }.items():
            for tolerates in ("", ZERO, NOTHING):
                replies = Replies(1, tolerates)
                self.assertTrue(replies.feed(b"*2\r\n%b\r\n:1\r\n" % reply))
                self.assertEqual(replies.fault, reply if tolerates in fails_under else b"")


class CostResults(unittest.TestCase):
    def test_a_command_needs_a_case_or_a_reason_but_not_both(self) -> None:
        timed, left_out = coverage.timed_commands(), coverage.left_out_commands()
        self.assertEqual(timed & left_out, set())
        coverage.require_covered(timed | left_out)
        with self.assertRaisesRegex(Failure, "no case measures newcommand"):
            coverage.require_covered(timed | left_out | {"newcommand"})
        with self.assertRaisesRegex(Failure, "the server lacks get,"):
            coverage.require_covered((timed | left_out) - {"get"})

    def test_no_two_rows_have_the_same_name(self) -> None:
        names = [(it.name, case.title) for family in coverage.FAMILIES for it in family.data_sets for case in family.cases]
        self.assertEqual(len(names), len(set(names)))

    def test_a_phrase_selects_the_names_with_all_its_words(self) -> None:
        names = ["HGET (small)", "HGET (large)", "SADD (large)", "SADD (small)"]
        self.assertEqual([name for name in names if is_selected(name, ["large hget", "SADD"])], names[1:])

    def test_rows_are_compared_with_the_cheaper_peer_and_the_worst_is_first(self) -> None:
        rows = [
            results.Result("best", {"Sihai": [1], "baseline": [0.5], "Redis": [2], "Valkey": [4]}),
            results.Result("alone", {"Sihai": [9], "baseline": [9]}),
            results.Result("worst", {"Sihai": [8], "baseline": [2], "Redis": [4], "Valkey": [2]}),
            results.Result("middle", {"Sihai": [3], "baseline": [8], "Valkey": [2]}),
        ]
        lines = results.tables("µs", rows)
        self.assertIn("of 3 ratios is **1.44**, with 2 above 1.25 and 1 above 1.5", lines[0])
        self.assertIn("is **1.00**", lines[1])
        self.assertEqual(lines[5], "| worst | 8.00 | 2.00 | 2.00 | Valkey | **4.00** | **1.00** |")
        self.assertEqual([line.split()[1] for line in lines[6:8]], ["middle", "best"])
        self.assertEqual(lines[-2], "| alone | 9.00 | 9.00 |")

    def test_a_published_table_has_the_worst_rows_and_the_best(self) -> None:
        rows = [results.Result(f"row{number}", {"Sihai": [number], "Valkey": [1]}) for number in range(1, 41)]
        lines = results.tables("µs", rows, is_published=True)
        shown = [int(line.split()[1].removeprefix("row")) for line in lines if line.startswith("| row")]
        self.assertEqual(shown, [*range(40, 25, -1), *range(15, 0, -1)])
        self.assertIn("of 40 ratios", lines[0])

    def test_the_clock_of_a_process_is_its_processor_time(self) -> None:
        clock, times = ProcessorClock(os.getpid()), os.times()
        before, read, after = time.process_time(), clock.seconds(), time.process_time()
        children = times.children_user + times.children_system
        self.assertTrue(before - 1e-6 <= read - children <= after + 1e-6)
