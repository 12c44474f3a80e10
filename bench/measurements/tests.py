"""Tests of what a report refuses and prints. Run `python3 -m unittest bench.measurements.tests` in the repository."""

import subprocess
import sys
import tempfile
import unittest
from argparse import Namespace
from pathlib import Path

from . import builds, pages, publish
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
