"""The plugin behind ``make test-quick``: ``pytest -p tests.quick``. It needs no list of tests.

It leaves out the end-to-end tests, the files that start nodes of Ray, ranks or a fake GPU, and the tests that need a browser,
S3 or a real face. Of a test with parameters it takes the first case, and of a property five examples.
"""

import pytest
from hypothesis import settings

_STARTERS = {"add_node", "run_ranks", "start_ranks", "on_fake_gpu", "FORKS"}
_FIXTURES = {"browser", "s3", "task_file", "man"}
_EXAMPLES = 5


def pytest_ignore_collect(collection_path):
    return collection_path.name == "e2e" or None


@pytest.hookimpl(trylast=True)  # after the slow tests have been left out
def pytest_collection_modifyitems(config, items):
    first = {}
    for item in filter(_is_light, items):
        first.setdefault(item.nodeid.partition("[")[0], item)
    chosen = set(first.values())
    config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
    items[:] = first.values()
    for item in items:
        # A test's own @settings would win over a profile.
        if own := getattr(item.function, "_hypothesis_internal_use_settings", None):
            item.function._hypothesis_internal_use_settings = settings(own, max_examples=_EXAMPLES)


def _is_light(item: pytest.Function) -> bool:
    return not (
        item.get_closest_marker("e2e") or _STARTERS & set(vars(item.module)) or _FIXTURES & set(item.fixturenames)
    )
