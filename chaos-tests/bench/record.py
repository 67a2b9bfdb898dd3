"""Measures the sections of BENCHMARKS.md again, and replaces their tables.

Usage: record.py "PART..." BENCH_COMMAND...    An empty list of parts stands for all.

A section's table follows a line of the form `--only PART ARGUMENTS`, in backticks. The command gets these arguments.
"""

import re
import subprocess
import sys
from pathlib import Path

PAGE = Path(__file__).parent.parent / "BENCHMARKS.md"
SECTION = re.compile(r"^`(?P<arguments>--only (?P<part>[\w-]+)[^`\n]*)`\n(?:\n(?:\|.*\n)+)+", re.MULTILINE)
TABLE = re.compile(r"(?:^\|.*\n)+", re.MULTILINE)


def simplified(table: str) -> str:
    """The table without empty columns. Conditions that begin every row move to its heading."""
    heading, _, *rows = ([cell.strip() for cell in line[1:-1].split("|")] for line in table.splitlines())
    conditions, separator, _ = rows[0][0].partition(": ")
    if separator and all(row[0].startswith(conditions + separator) for row in rows):
        heading[0] = conditions
        for row in rows:
            row[0] = row[0].removeprefix(conditions + separator)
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
