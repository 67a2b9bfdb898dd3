"""MkDocs hooks that give the site the repository's layout, so that the same relative links work in both."""

import posixpath
import re
from pathlib import Path
from typing import Any

# MkDocs has an environment of its own, which the type checker does not see.
from mkdocs.structure.files import File  # type: ignore[import-not-found]

ROOT = Path(__file__).resolve().parents[2]
DOCS = "node/docs"
INDEX = f"{DOCS}/README.md"
RELATIVE_LINK = re.compile(r"\]\(([^)#:\s]+)[)#]")

Navigation = list[dict[str, "str | Navigation"]]


def resolve(page: str, link: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def navigation() -> Navigation:
    """In the index, a heading is a tab, a bold line is a group, and a bullet with only a link is a page."""
    tabs: Navigation = [{"Overview": "README.md"}, {"Contents": INDEX}]
    tab = group = tabs
    for line in (ROOT / INDEX).read_text(encoding="utf-8").splitlines():
        if line.startswith("## "):
            tab = group = []
            tabs.append({line.removeprefix("## "): tab})
        elif found := re.fullmatch(r"\*\*([^*]+)\*\*", line):
            group = []
            tab.append({found[1]: group})
        elif found := re.fullmatch(r"- \[(.+)\]\((.+\.md)\)", line):
            group.append({found[1].replace("`", ""): resolve(INDEX, found[2])})
    return [entry for entry in tabs if all(entry.values())]


def with_linked_files(pages: list[str]) -> set[str]:
    """Adds the files that the pages link to, such as sample configurations. MkDocs reports those that are missing."""
    found: set[str] = set()
    pending = list(pages)
    while pending:
        path = pending.pop()
        if path in found or path.startswith(("/", "../")) or not (ROOT / path).is_file():
            continue
        found.add(path)
        if path.endswith(".md"):
            links = RELATIVE_LINK.findall((ROOT / path).read_text(encoding="utf-8"))
            pending.extend(resolve(path, link) for link in links)
    return found


def on_config(config: Any) -> None:
    config.nav = navigation()


def on_files(files: Any, config: Any) -> None:
    manual = [file for file in files if file.src_dir == config.docs_dir]
    for file in manual:
        files.remove(file)
    for path in sorted(with_linked_files(["README.md", *(f"{DOCS}/{file.src_uri}" for file in manual)])):
        files.append(File.generated(config, path, abs_src_path=str(ROOT / path)))
