"""The manual builds into a site that works without a network."""

import json
import re
import subprocess
import sys
from pathlib import Path
from urllib.parse import unquote

ROOT = Path(__file__).parents[1]


def test_the_site_has_a_search_and_all_that_its_pages_refer_to(tmp_path):
    command = [sys.executable, "-m", "sphinx", "--fail-on-warning", "--quiet", "--conf-dir", "docs", ".", tmp_path]
    subprocess.run(command, cwd=ROOT, check=True)

    pages = {path.resolve(): path.read_text("utf-8") for path in tmp_path.rglob("*.html")}
    assert 'href="docs/guides/stills.html"' in (tmp_path / "index.html").read_text("utf-8")  # only in the sidebar
    assert 'href="../../CHANGELOG.html"' in (tmp_path / "docs/guides/stills.html").read_text("utf-8")  # likewise
    for page, html in pages.items():
        for tag, link in set(re.findall(r'<(\w+)\b[^<>]*? (?:href|src)="([^"]+)"', html)):
            if "//" in link:
                assert tag == "a", f"{page.name} loads {link}"
                continue
            file, _, anchor = unquote(link).partition("#")
            target = (page.parent / file.partition("?")[0]).resolve() if file else page
            assert target.is_file(), (page.name, link)
            assert not anchor or f'id="{anchor}"' in pages[target], (page.name, link)

    index = json.loads((tmp_path / "searchindex.js").read_text("utf-8").removeprefix("Search.setIndex(")[:-1])
    assert {index["docnames"][page] for page in index["terms"]["pyscenedetect"]} >= {"README", "bench/README"}
