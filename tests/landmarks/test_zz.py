import os, time
import pytest

def test_a(detected, browser, s3):
    pass

def test_ray():
    import ray
    from faceloom.runtime.nodes.shutdown import disconnect
    from tests.clusters import lean
    with lean():
        ray.init(num_cpus=1, include_dashboard=False, object_store_memory=100<<20, address="local")
    disconnect()

@pytest.mark.parametrize("i", range(120))
def test_b(i):
    if not (pid := os.fork()):
        os._exit(0)
    os.waitpid(pid, 0)
    time.sleep(6)
