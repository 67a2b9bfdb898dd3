"""Measures the sections of BENCHMARKS.md again, and replaces their tables.

Usage: record.py "PART..." BENCH_COMMAND...    An empty list of parts stands for all.

A section's table follows a line of the form `--only PART ARGUMENTS`, in backticks. The command gets these arguments.
"""

import re
import subprocess
import sys
from collections import Counter
from itertools import pairwise
from pathlib import Path

PAGE = Path(__file__).parent.parent / "BENCHMARKS.md"
SECTION = re.compile(r"^`(?P<arguments>--only (?P<part>[\w-]+)[^`\n]*)`\n(?:\n(?:\|.*\n)+)+", re.MULTILINE)
TABLE = re.compile(r"(?:^\|.*\n)+", re.MULTILINE)
SYNCED = ", audit synced"
# What the page's method says once is left out of the cells. Ranges and latencies get the short forms that it explains.
SHORTER = [
    (r", TLS, file audit, shared cores", ""),
    (SYNCED, ""),
    (r"follower 1 \(OpenBao: its leader\)|a follower, beside OpenBao's leader", "a follower"),
    (r"(?<=the leader), /s$|(?<=a follower), /s$|processor time of a ", ""),
    (r" leases of tokens: ", " tokens: "),
    (r"(?<=[\d*]) to (?=[\d*])", "\N{EN DASH}"),
    (r"\(p50 (\S+), p99 ", r"(\1/"),
    (r" of the KV v2 read there \((.*)\)$", r" of \1"),
]


def shortened(cell: str) -> str:
    for pattern, replacement in SHORTER:
        cell = re.sub(pattern, replacement, cell)
    return cell


def without_unsynced_twins(rows: list[list[str]]) -> list[list[str]]:
    """Of a figure that is measured with and without the default sync of the audit log, only the default is published."""
    twins = {row[0].replace(SYNCED, "") for row in rows if SYNCED in row[0]}
    return [row for row in rows if row[0] not in twins]


def without_repeats(labels: list[str]) -> list[str]:
    """A label that equals the one above is left empty. One that differs only in the node names only that."""
    shown = labels[:1]
    for above, label in pairwise(labels):
        operation, at, node = label.rpartition(" at ")
        if label == above:
            shown.append("")
        elif at and above.startswith(f"{operation} at the leader") and node.startswith("a follower"):
            shown.append(f"… at {node}")
        else:
            shown.append(label)
    return shown


def simplified(table: str) -> str:
    """The table without empty columns and repeated words. Conditions that begin most rows move to its heading, and the other rows to its end."""
    heading, _, *rows = ([cell.strip() for cell in line[1:-1].split("|")] for line in table.splitlines())
    rows = [[shortened(cell) for cell in row] for row in without_unsynced_twins(rows)]
    labels = [row[0] for row in rows]
    for conditions, count in Counter(label.partition(": ")[0] for label in labels if ": " in label).most_common(1):
        if 2 * count > len(rows):
            heading[0] = conditions
            rows.sort(key=lambda row: not row[0].startswith(f"{heading[0]}: "))
            labels = [row[0].removeprefix(f"{conditions}: ") for row in rows]
    for row, label in zip(rows, without_repeats(labels), strict=True):
        row[0] = label
    used = [column for column in range(len(heading)) if any(row[column] for row in rows)]
    lines = ["| " + " | ".join(row[column] for column in used) + " |\n" for row in [heading, *rows]]
    lines.insert(1, "|---" * len(used) + "|\n")
    return "".join(lines)


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sections = {section["part"]: section for section in SECTION.finditer(PAGE.read_text())}
    parts = sys.argv[1].split() or list(sections)
    if unknown := [part for part in parts if part not in sections]:
        sys.exit(f"{PAGE.name} has no section for {', '.join(unknown)}. It has: {', '.join(sections)}")
    for part in parts:
        arguments = sections[part]["arguments"]
        run = subprocess.run([*sys.argv[2:], *arguments.split()], stdout=subprocess.PIPE, text=True, check=False)
        print(run.stdout)
        tables = [simplified(table) for table in TABLE.findall(run.stdout)]
        if run.returncode != 0 or not tables:
            sys.exit(f"The part {part} failed. Its table and those of later parts are unchanged")
        measured = "\n".join([f"`{arguments}`\n", *tables])
        PAGE.write_text(PAGE.read_text().replace(sections[part][0], measured))
    print(f"Check that the method and the remarks in {PAGE.name} still hold, and the figures in README.md and availability.md")


if __name__ == "__main__":
    main()
