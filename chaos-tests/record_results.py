"""Replaces the tables of RESULTS.md with the figures of the last runs, also if they have found violations.

Usage: record_results.py TARGET_DIR SOAK_SEED [PART...]    A part is the make target that has written a report. The default is all parts.
"""

import json
import re
import sys
from collections.abc import Callable
from pathlib import Path
from statistics import median_low

PAGE = Path(__file__).parent / "RESULTS.md"
Rows = dict[str, int | str]


def duration(milliseconds: int) -> str:
    return f"{milliseconds} ms" if milliseconds < 1000 else f"{milliseconds / 1000:.1f} s"


def run_totals(text: str) -> Rows:
    report = json.loads(text)
    requests = report["availability"]["all"]
    return {
        "violations": len(report["violations"]),
        "faults": sum(counts["counted"] for counts in report["faults"].values()),
        "operations": report["operations"]["all"],
        "requests judged for availability": requests["judged"],
        "of these, failed or late": requests["missed"],
        "requests not judged because the machine was starved": requests["starved"],
    }


def chaos(text: str) -> Rows:
    report = json.loads(text)
    healing, calm, compared = report["healing_ms"], report["calm"], report["compared"]
    return run_totals(text) | {
        "duration": f"{report['seconds'] // 60} min",
        "nodes": ", ".join(map(str, report["nodes"])),
        "time until all nodes serve again": f"median {duration(median_low(healing))}, at most {duration(max(healing))}",
        "elections without a fault": f"{calm['elections']} in {duration(calm['ms'])}",
        "refusals of withdrawn credentials after a restore": compared["still_withdrawn"],
        "decryptions of earlier ciphertexts after a restore": compared["still_decrypted"],
        **{what: f"at most {duration(max(times))}" for what, times in report["sites_ms"].items()},
    }


def simulation(text: str) -> Rows:
    report = json.loads(text)
    return {
        "clusters that failed": report["seeds"] - report["clean"],
        "clusters": report["seeds"],
        "operations": report["operations"],
        "simulated time": f"{report['simulated_hours']:.1f} h",
    }


def model(text: str) -> Rows:
    states = [int(count) for count in re.findall(r": holds in (\d+) states", text)]
    return {
        "bounds that failed": len(re.findall(r": (VIOLATED|NEVER REACHED):", text)),
        "bounds that hold": len(states),
        "states": sum(states),
    }


def planted_bugs(text: str) -> Rows:
    [(bugs, checks, missed)] = re.findall(r"# Planted bugs: (\d+) of them, (\d+) ways, (\d+) missed", text)
    return {"bugs": bugs, "checks": checks, "checks that missed their bug": missed, "checks that broke off": text.count("**Proves nothing:**")}


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    target, seed, *parts = sys.argv[1:]
    reports: dict[str, tuple[str, Callable[[str], Rows]]] = {
        "chaos": ("chaos/report.json", chaos),
        "soak": (f"soak/{seed}/report.json", run_totals),
        "sim": ("sim.json", simulation),
        "model": ("model.txt", model),
        "chaos-mutants": ("mutants/mutants.md", planted_bugs),
    }
    page = PAGE.read_text()
    for part in parts or reports:
        if part not in reports:
            sys.exit(f"There is no part {part}. The parts are: {', '.join(reports)}")
        name, rows_of = reports[part]
        report = Path(target, name)
        if not report.is_file():
            sys.exit(f"There is no {report}: run 'make {part}' first, or select other parts with PARTS. Nothing was changed")
        heading = f"| `make {part}` | result |\n|---|---|\n"
        table = re.search(rf"{re.escape(heading)}(\|.*\n)*", page)
        if not table:
            sys.exit(f"{PAGE.name} needs a table that begins with:\n{heading}")
        rows = rows_of(report.read_text()).items()
        lines = [f"| {what} | {value:,} |\n" if isinstance(value, int) else f"| {what} | {value} |\n" for what, value in rows]
        page = page.replace(table[0], heading + "".join(lines))
    PAGE.write_text(page)
    print(f"Check that the method and the remarks in {PAGE.name} still hold")


if __name__ == "__main__":
    main()
