"""Tests of the page generator, with shell scripts in place of the benchmarks."""

import contextlib
import io
import json
import tempfile
import unittest
from pathlib import Path

import page
import page_readme
import page_runs
from page_tables import CORE, PROGRAMS, RAY, SERVICES, Reference, Row, Step, Table, beside_ray, core, service

RUN = page.Run("2026-01-01", "abc", "a machine", {}, quick=False, without=[], runs=1, repetition_runs=0)
CALL = [{"name": "call", "value": 2e-6, "unit": "s", "references": [{"name": "floor", "value": 1e-6}]}]


class PageTest(unittest.TestCase):
    def setUp(self) -> None:
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.enter_context(contextlib.redirect_stdout(io.StringIO()))
        stack.enter_context(contextlib.redirect_stderr(io.StringIO()))
        self.store(Step(CORE, "call"), CALL)

    def store(self, step: Step, *lines: object) -> None:
        page.result_file(self.folder, step).write_text("\n".join(map(json.dumps, lines)))

    def cells(self, row: Row) -> list[str]:
        return page.cells(self.folder, RUN, Table("", "", [row]), row)[1:]

    def measure(self, script: str, *steps: Step) -> None:
        program = self.folder / steps[0].program
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)
        page.measure_all(list(steps), page.parse_options([str(self.folder)]), self.folder)

    def test_figures_have_three_digits(self) -> None:
        for value, unit, text in [(999_700, "1/s", "1.00 M/s"), (1e-7, "s", "100 ns"), (0, "B", "0 B")]:
            self.assertEqual(str(page.Figure(value, unit)), text)

    def test_a_longer_time_has_a_ratio_below_one(self) -> None:
        row = core("", "call", Reference("bare", "floor"))
        self.assertEqual(self.cells(row), ["2.00 µs", "bare", "1.00 µs", "0.500"])

    def test_a_rate_of_ray_becomes_a_time(self) -> None:
        self.store(Step(RAY, "call"), {"rows": [{"name": "call", "value": 1000, "unit": "1/s"}]})
        self.assertEqual(self.cells(beside_ray("", "call", "call")), ["2.00 µs", "Ray", "1.00 ms", "500"])

    def test_a_paired_ratio_replaces_the_quotient(self) -> None:
        step = Step(SERVICES, "calls")
        figures = [("a", 1, "1/s"), ("a / floor", 2, "1/s"), ("a / ratio", 0.6, "")]
        self.store(step, *({"name": name, "value": value, "unit": unit} for name, value, unit in figures))
        self.assertEqual(self.cells(service("", step, "a", "floor"))[-1], "0.600")

    def test_a_missing_row_or_reference_is_named(self) -> None:
        for row in [core("", "lost"), core("", "call", Reference("", "lost"))]:
            with self.assertRaisesRegex(page.PageError, "`lost` is missing"):
                self.cells(row)

    def test_a_failed_row_fails_despite_exit_status_zero(self) -> None:
        with self.assertRaisesRegex(page.PageError, "no disk"):
            self.measure("""echo '[{"name": "put", "value": null, "error": "no disk"}]'""", Step(CORE, "put"))

    def test_only_a_timed_out_step_is_repeated(self) -> None:
        steps = [Step(SERVICES, "slow", timeout_s=0), Step(SERVICES, "fast")]
        script = """[ "$1" = slow ] && exec sleep 60; echo '{"name": "a", "value": 1, "unit": "s"}' >"$FIGURES" """
        with self.assertRaisesRegex(page.PageError, "slow: .*timed out"):
            self.measure(script, *steps)
        self.measure("true", Step(SERVICES, "slow"), steps[1])
        self.assertTrue(page.result_file(self.folder, steps[0]).exists())
        self.assertEqual(page.find_figure(self.folder, steps[1], "a"), page.Figure(1, "s"))

    def test_only_the_tables_of_a_printing_program_are_kept(self) -> None:
        step = Step(PROGRAMS, "map")
        with self.assertRaisesRegex(page.PageError, "has no table"):
            self.measure("echo nothing", step)
        self.measure(r"printf 'warm\n| a   | b |\n| 1 | 2 |\nnext\n| c |\n'", step)
        tables = page.read_tables(page.result_file(self.folder, step))
        self.assertEqual(page_runs.format_tables(tables), "| a | b |\n| 1 | 2 |\n\n| c |\n")

    def test_a_quick_run_needs_its_own_file(self) -> None:
        with self.assertRaises(SystemExit):
            page.parse_options([str(self.folder), "--quick"])

    def test_a_section_has_the_median_of_the_ratios(self):
        folders = []
        for number, (own, floor) in enumerate([(2.0, 1.0), (2.1, 4.2), (2.2, 1.1)]):
            folder = self.folder / str(number)
            folder.mkdir()
            entry = {"name": "call", "value": own, "unit": "s", "references": [{"name": "floor", "value": floor}]}
            page.result_file(folder, Step(CORE, "call")).write_text(json.dumps([entry]))
            folders.append(folder)
        table = Table("Calls", "", [core("a call", "call", Reference("bare", "floor"))])
        self.assertIn("| a call | 2.10 s | bare | ≈ 1.10 s | ≈ 0.500 |", page.render_subject(folders, [], RUN, table))
        self.assertIn("| 1.00 s | 0.500 |", page.render_subject(folders[:1], folders[2:], RUN, table))
        self.assertIn("| 1.00 s | ≈ 0.500 |", page.render_subject(folders[:1], folders[1:2], RUN, table))


def table_with(*rows):
    return [line.split(" | ") for line in ["operation | Actinic | kameo", "--- | --: | --:", *rows]]


class RunsTest(unittest.TestCase):
    def test_the_median_respects_units(self):
        self.assertEqual(page_runs.median_cell(["990 µs", "1.1 ms", "1.0 ms", "980 µs", "1.05 ms"]), "1.0 ms")
        self.assertEqual(page_runs.median_cell(["999 k/s", "1.02 M/s", "1,000 k/s"]), "1,000 k/s")

    def test_one_disturbed_run_of_five_leaves_no_mark_and_two_do(self):
        self.assertEqual(page_runs.median_cell(["75 %", "30 %", "78 %", "80 %", "77 %"]), "77 %")
        self.assertEqual(page_runs.median_cell(["75 %", "30 %", "78 %", "35 %", "77 %"]), "≈ 75 %")

    def test_a_figure_that_some_runs_lack_has_a_mark(self):
        self.assertEqual(page_runs.median_cell(["75 %", "", "75 %"]), "≈ 75 %")

    def test_runs_with_different_rows_are_refused(self):
        for second in [[["a", "1"], ["b", "2"]], [["b", "1"]]]:
            with self.assertRaises(page.PageError):
                page_runs.median_tables([[[["a", "1"]]], [second]])

    def test_the_typical_run_has_most_medians(self):
        runs = [[[cells]] for cells in [["1", "9", "5"], ["2", "5", "9"], ["3", "1", "1"]]]
        self.assertEqual(page_runs.most_typical(runs), 1)

    def test_a_ratio_that_does_not_repeat_gets_one_mark(self):
        table = table_with("slower machine | 1 µs | 2 µs", "marked | 1 µs | ≈ 2 µs", "changed | 1 µs | 2 µs")
        repeated = table_with("slower machine | 2 µs | 4 µs", "marked | 2 µs | 2 µs", "changed | ≈ 2 µs | 2 µs")
        page_runs.mark_disagreements(table, repeated)
        self.assertEqual([cells[2] for cells in table[2:]], ["2 µs", "≈ 2 µs", "≈ 2 µs"])

    def test_the_readme_has_the_figures_of_the_page(self):
        readme = (page.ROOT / "README.md").read_text(encoding="utf-8")
        benchmarks = (page.ROOT / "docs/BENCHMARKS.md").read_text(encoding="utf-8")
        self.assertEqual(page_readme.with_figures(readme, benchmarks), readme)
        self.assertNotEqual(page_readme.with_figures(readme, benchmarks.replace(" µs |", " ms |")), readme)


if __name__ == "__main__":
    unittest.main()
