import pytest

from tests.histories.studio import Studio, work_here


@pytest.fixture
def studio(tmp_path, monkeypatch, task_file):
    work_here(monkeypatch)
    return Studio(tmp_path)
