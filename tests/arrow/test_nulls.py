"""Strings are set to null in a way that every supported pyarrow gets right."""

import ast
from pathlib import Path

import pyarrow as pa

import faceloom
from faceloom.arrow.nulls import null_unless, null_where


def test_strings_stay_whole_if_the_chunks_of_the_condition_differ():
    condition, names = pa.chunked_array([[True, None], [False, True]]), pa.array(["a", "bb", "ccc", "dddd"])
    assert null_unless(condition, names).combine_chunks().to_pylist() == ["a", None, None, "dddd"]
    assert null_where(condition, names).combine_chunks().to_pylist() == [None, None, "ccc", None]


def test_no_source_file_gives_none_to_if_else():
    files = [file for folder in Path(faceloom.__file__).parent.iterdir() for file in folder.rglob("*.py")]
    calls = [
        (file.name, [*map(ast.unparse, node.args)])
        for file in files
        if "if_else" in (text := file.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call) and getattr(node.func, "attr", "") == "if_else"
    ]
    assert "nulls.py" in dict(calls)
    assert [name for name, arguments in calls if "None" in arguments] == []
