"""An mdBook preprocessor that makes links between the repository's files work in the site.

mdBook alone breaks links to a README.md and to anything outside docs/. This moves the outside
pages into the site, adds a page for each linked source file or folder, and rewrites the links.
"""

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parents[1]
ROOT = DOCS.parent
# Code is matched first, so that what looks like a link inside it stays unchanged.
CODE_OR_LINK = re.compile(r"(`+).*?\1|\]\((?P<path>[^)#:]+)(?=[)#])", re.DOTALL)

Json = dict[str, Any]


def main() -> None:
    if sys.argv[1:2] == ["supports"]:
        return
    _context, book = json.load(sys.stdin.buffer)
    linked: set[Path] = set()
    for chapter in chapters(book["items"]):
        page = (DOCS / chapter["path"]).resolve()
        chapter["path"] = str(site_path(page))
        chapter["content"] = rewrite_links(chapter["content"], page, linked)
    sources = [source_page(path) for path in sorted(linked) if is_source(path)]
    book["items"].append(new_chapter("Linked source files", "", None, sources))
    json.dump(book, sys.stdout)


def chapters(items: list[Json]) -> Iterator[Json]:
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def is_source(path: Path) -> bool:
    return path.suffix != ".md" and not path.is_relative_to(DOCS)


def site_path(path: Path) -> Path:
    """Where a file or folder is in the site, before mdBook turns .md into .html."""
    if path.name == "README.md":
        path = path.with_name("index.md")
    elif is_source(path):
        path = path.with_name(f"{path.name}.md")
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS)
    return "repository" / path.relative_to(ROOT)


def rewrite_links(text: str, page: Path, linked: set[Path]) -> str:
    """Points the links of a page into the site, and adds their targets to `linked`."""

    def rewrite(match: re.Match[str]) -> str:
        if match["path"] is None:
            return match[0]
        target = (page.parent / match["path"]).resolve()
        if not target.exists():
            sys.exit(f"{page}: the link to {match['path']} is broken")
        if (target / "README.md").exists():
            target /= "README.md"
        linked.add(target)
        return "](" + os.path.relpath(site_path(target), site_path(page).parent)

    return CODE_OR_LINK.sub(rewrite, text)


def source_page(path: Path) -> Json:
    """A page that shows a source file, or the Rust files of a folder."""
    name = str(path.relative_to(ROOT))
    text = f"# {name}\n"
    for file in sorted(path.rglob("*.rs")) if path.is_dir() else [path]:
        if file != path:
            text += f"\n## {file.relative_to(path)}\n"
        text += f"\n````{file.suffix[1:]}\n{file.read_text('utf-8').rstrip()}\n````\n"
    return new_chapter(name, text, str(site_path(path)), [])


def new_chapter(name: str, text: str, path: str | None, children: list[Json]) -> Json:
    fields = {"name": name, "content": text, "path": path, "sub_items": children}
    # The sidebar nests a chapter by the length of its number, which is not shown.
    return {"Chapter": {**fields, "number": [0, 0] if path else [0], "parent_names": []}}


if __name__ == "__main__":
    main()
