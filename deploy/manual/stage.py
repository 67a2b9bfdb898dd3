"""Copies the manual into FOLDER, with a configuration from which Zensical builds the site.

Usage: stage.py FOLDER

The copy has the repository's layout, so that the same relative links work in both.
"""

import json
import posixpath
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
INDEX = "node/docs/README.md"
RELATIVE_LINK = re.compile(r"\]\(([^)#:\s]+)[)#]")

Navigation = list[dict[str, "str | Navigation"]]


def resolve(page: str, link: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def unhidden(text: str) -> str:
    """Zensical skips hidden folders, so the pages of `.github` move, in paths and in links."""
    return re.sub(r"\.(github/\w+\.md)", r"\1", text)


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
            group.append({found[1].replace("`", ""): unhidden(resolve(INDEX, found[2]))})
    return [entry for entry in tabs if all(entry.values())]


def linked_files() -> set[str]:
    """The index and all that its links lead to, such as sample configurations. Zensical checks the links' anchors."""
    found = {INDEX}
    pending = [INDEX]
    while pending:
        page = pending.pop()
        for link in RELATIVE_LINK.findall((ROOT / page).read_text(encoding="utf-8")):
            path = resolve(page, link)
            if path.startswith(("/", "../")) or not (ROOT / path).is_file():
                sys.exit(f"{page}: the link to {link} must lead to a file of the repository")
            if path.endswith(".md") and path not in found:
                pending.append(path)
            found.add(path)
    return found


def main(folder: Path) -> None:
    pages = folder / "pages"
    shutil.rmtree(pages, ignore_errors=True)
    for path in linked_files():
        copy = pages / unhidden(path)
        copy.parent.mkdir(parents=True, exist_ok=True)
        if path.endswith(".md"):
            copy.write_text(unhidden((ROOT / path).read_text(encoding="utf-8")), encoding="utf-8")
        else:
            shutil.copyfile(ROOT / path, copy)
    settings = Path(__file__).with_name("mkdocs.yml").read_text(encoding="utf-8")
    (folder / "mkdocs.yml").write_text(f"{settings}\nnav: {json.dumps(navigation())}\n", encoding="utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
