"""The queries that the audit guide shows can be run."""

import re
from pathlib import Path

from faceloom.audit.sql import ask

_AUDIT = Path(__file__).parents[2] / "docs/guides/audit.md"


def test_the_queries_of_the_audit_can_be_asked(dataset: Path):
    (block,) = re.findall("```sql\n(.*?)```", _AUDIT.read_text("utf-8"), re.DOTALL)
    queries = re.findall("^SELECT.*$", block, re.MULTILINE)
    assert len(queries) == block.count("--")
    for query in queries:
        ask(dataset, query)
