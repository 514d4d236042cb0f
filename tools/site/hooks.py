"""Lets MkDocs build the site from pages whose links are written for the repository."""

import logging
import os
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
# Where the site's links to source files lead. Without it, they are plain text.
SOURCE_URL = os.environ.get("SOURCE_URL", "").rstrip("/")
# The pages at the repository's root, with their paths in the site.
TOP_PAGES = {page: f"project/{page.name.lower()}" for page in ROOT.glob("*.md")}
SOURCES = {uri: page for page, uri in TOP_PAGES.items()}
GUIDES = ("start/", "develop/", "operate/")

log = logging.getLogger("mkdocs.hooks")


def site_path(source: Path) -> str:
    return TOP_PAGES.get(source) or str(source.relative_to(DOCS))


def on_config(config: MkDocsConfig) -> None:
    """Each section of the index is a tab, and each row of its table a page."""
    config.nav = [{"Home": "README.md"}]
    for section in (DOCS / "README.md").read_text().split("\n## ")[1:]:
        rows = re.findall(r"^\| \[(.*?)\]\((.*?)\)", section, re.MULTILINE)
        pages = [{title: site_path((DOCS / link).resolve())} for title, link in rows]
        config.nav.append({section.partition("\n")[0]: pages})


def on_files(files: Files, config: MkDocsConfig) -> None:
    for source, uri in TOP_PAGES.items():
        files.append(File.generated(config, uri, abs_src_path=str(source)))


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    uri = page.file.src_uri
    source = SOURCES.get(uri, DOCS / uri)
    # A search should find the guide before the design behind it.
    boost = 2 if uri.startswith(GUIDES) else 1 if uri.startswith("reference/") else 0.2
    page.meta["search"] = {"boost": boost, "exclude": uri.startswith("decisions/")}

    def relink(link: re.Match[str]) -> str:
        text, path, anchor = link.groups("")
        target = (source.parent / path).resolve()
        if target in TOP_PAGES or target.is_relative_to(DOCS):
            return f"[{text}]({os.path.relpath(DOCS / site_path(target), (DOCS / uri).parent)}{anchor})"
        if not target.exists():
            log.warning("%s links to %s, which does not exist", source.relative_to(ROOT), path)
        return f"[{text}]({SOURCE_URL}/{os.path.relpath(target, ROOT)}{anchor})" if SOURCE_URL else text

    return re.sub(r"\[((?:[^][]|\[[^][]*\])*)\]\(([\w./-]+)(#[^)]*)?\)", relink, markdown)


def on_page_content(html: str, **_: object) -> str:
    """GitHub needs a backslash before a bar in a table's code, and Python-Markdown would show it."""
    return re.sub(r"<td>.*?</td>", lambda cell: cell[0].replace(r"\|", "|"), html)
