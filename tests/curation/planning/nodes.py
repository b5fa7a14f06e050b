"""Describe the resources of a made-up node."""


def node(cpus, gib, gpus=0):
    return {"CPU": cpus, "memory": gib * 2**30, "GPU": gpus}
