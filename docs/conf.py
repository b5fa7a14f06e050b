"""Sphinx's settings for the manual's site: ``make docs``.

The source folder is the whole checkout, so the same relative links work on the site and on GitHub.
"""

import re
from pathlib import Path

from sphinx.application import Sphinx

_ROOT = Path(__file__).parents[1]

project = html_title = "Faceloom"
extensions = ["myst_parser"]
root_doc = "README"
include_patterns = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "docs/**.md", "bench/**.md"]
# Sphinx walks every folder that is not excluded, also .venv and datasets.
exclude_patterns = [path.name for path in _ROOT.iterdir() if path.is_dir() and path.name not in ("docs", "bench")]
myst_heading_anchors = 4
smartquotes = False  # they would turn the hyphens of --option into a dash
highlight_language = "text"

html_theme = "furo"
html_static_path = ["site.css"]
html_css_files = ["site.css"]
html_copy_source = html_show_copyright = html_use_index = False


def setup(app: Sphinx) -> None:
    """Register the hooks; Sphinx calls this."""
    app.connect("source-read", _add_navigation)
    app.connect("build-finished", _add_front_page)


def _add_navigation(_app: Sphinx, name: str, source: list[str]) -> None:
    """Make the sidebar from the sections of docs/README.md, so that the pages are listed only there."""
    if name != root_doc:
        return
    source[0] += "\n```{toctree}\n:hidden:\nContents <docs/README.md>\n```\n"
    for section in (_ROOT / "docs/README.md").read_text("utf-8").split("\n## ")[1:]:
        pages = "\n".join(f"docs/{link}" for link in re.findall(r"\]\(([^)#]+\.md)\)", section))
        source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {section.splitlines()[0]}\n{pages}\n```\n"


def _add_front_page(app: Sphinx, error: Exception | None) -> None:
    """Copy the README's page to the name that web servers look for."""
    if error is None:
        (app.outdir / "index.html").write_bytes((app.outdir / f"{root_doc}.html").read_bytes())
