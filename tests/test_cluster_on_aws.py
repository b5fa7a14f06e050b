"""``ray_cluster.yaml`` in a simulated AWS: what Ray's launcher makes of it, and what the head may then do by itself."""

import json
import os
import re
import shlex
import subprocess
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import boto3
import pytest
import yaml
from moto.backends import get_backend
from moto.iam.access_control import IAMPolicy, PermissionResult
from ray.autoscaler._private.aws import config as launcher
from ray.autoscaler._private.aws.node_provider import AWSNodeProvider
from ray.autoscaler._private.aws.utils import resource_cache
from ray.autoscaler._private.commands import _set_up_config_for_head_node
from ray.autoscaler._private.util import prepare_config

from tests.s3 import Endpoint

ROOT = Path(__file__).parents[1]
TEXT = (ROOT / "ray_cluster.yaml").read_text("utf-8")
WORKERS = ("cpu", "gpu")
IMAGE = "ami-0123456789abcdef0"
ACCOUNT = {"MOTO_IAM_LOAD_MANAGED_POLICIES": "true", "MOTO_EC2_LOAD_DEFAULT_AMIS": "false"}


@pytest.fixture(scope="module")
def after_ray_up(_endpoint: Endpoint, tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Any]]:
    """What the autoscaler on the head reads after ``ray up``, in an account as Amazon gives it: moto's, on this machine."""
    home = tmp_path_factory.mktemp("home")  # Ray keeps the key of the nodes there
    with pytest.MonkeyPatch.context() as patch:
        for name, value in (
            _endpoint.environment | {"HOME": str(home), "MOTO_IAM_LOAD_MANAGED_POLICIES": "true"}
        ).items():
            patch.setenv(name, value)
        patch.setattr(
            launcher, "time", SimpleNamespace(sleep=lambda _: None)
        )  # until all of AWS has heard of new roles
        for account in get_backend("iam").values():
            account.reset()  # reads Amazon's own policies
        resource_cache.cache_clear()
        config = AWSNodeProvider.bootstrap_config(prepare_config(yaml.safe_load(TEXT)))
        config, sent = _set_up_config_for_head_node(
            config, AWSNodeProvider(config["provider"], "faceloom"), no_restart=False, map_head_auth_token=False
        )
        there = home / "ray_bootstrap_config.yaml"
        there.write_text(Path(sent.name).read_text())
        _replace_the_name_of_the_image(home)
        yield json.loads(there.read_text())
        resource_cache.cache_clear()


def _replace_the_name_of_the_image(home: Path) -> None:
    """Run the command in which ``cloud-init``, here a script, tells the image of the head."""
    cloud_init = home / "bin/cloud-init"
    cloud_init.parent.mkdir()
    cloud_init.write_text(f"#!/bin/sh\n[ \"$*\" = 'query -f {{{{ds.meta_data.ami_id}}}}' ] && echo {IMAGE}\n")
    cloud_init.chmod(0o755)
    (command,) = (command for command in yaml.safe_load(TEXT)["head_setup_commands"] if "cloud-init" in command)
    path = f"{cloud_init.parent}:{os.environ['PATH']}"
    subprocess.run(["bash", "-c", command], env={"HOME": str(home), "PATH": path}, check=True)


@cache
def iam() -> Any:
    return boto3.client("iam")


def start(config: Mapping[str, Any], name: str, **more: Any) -> Any:
    """Start a node of the type ``name`` as the autoscaler does, with no more rights than the role of the head has."""
    node = config["available_node_types"][name]["node_config"] | more
    needed = [("ec2:RunInstances", "*")]
    if node["ImageId"].startswith("resolve:ssm:"):
        needed.append(("ssm:GetParameters", "*"))
    if profile := node.get("IamInstanceProfile"):
        roles = iam().get_instance_profile(InstanceProfileName=profile["Name"])["InstanceProfile"]["Roles"]
        needed += [("iam:PassRole", role["Arn"]) for role in roles]
    for action, resource in needed:
        if not allowed("ray-autoscaler-v1", action, resource):
            raise PermissionError(f"{action} on {resource}")
    (instance,) = (
        AWSNodeProvider(config["provider"], "faceloom").create_node(node, {"ray-node-kind": "worker"}, 1).values()
    )
    return instance


def allowed(role: str, action: str, resource: str) -> bool:
    documents = [
        iam().get_role_policy(RoleName=role, PolicyName=name)["PolicyDocument"]
        for name in iam().list_role_policies(RoleName=role)["PolicyNames"]
    ]
    for attached in iam().list_attached_role_policies(RoleName=role)["AttachedPolicies"]:
        arn = attached["PolicyArn"]
        version = iam().get_policy(PolicyArn=arn)["Policy"]["DefaultVersionId"]
        documents.append(iam().get_policy_version(PolicyArn=arn, VersionId=version)["PolicyVersion"]["Document"])
    return any(
        IAMPolicy(json.dumps(document)).is_action_permitted(action, resource) is PermissionResult.PERMITTED
        for document in documents
    )


def test_the_head_may_start_every_node_with_the_role_that_ray_gives_it(after_ray_up: dict[str, Any]) -> None:
    for name in WORKERS:
        assert start(after_ray_up, name).image_id == IMAGE
    with pytest.raises(PermissionError, match="ssm:GetParameters"):
        start(after_ray_up, "cpu", ImageId="resolve:ssm:/some/name")


def test_nodes_with_the_profile_for_s3_start_after_the_commands_in_the_docs(after_ray_up: dict[str, Any]) -> None:
    profiles = re.findall(r"^ *# IamInstanceProfile: (.*)$", TEXT, re.MULTILINE)
    assert len(profiles) == len(WORKERS)
    docs = (ROOT / "docs/guides/cluster.md").read_text("utf-8").replace("\\\n", "")
    *before, last = re.findall(r"^aws iam (.*)$", docs, re.MULTILINE)
    for line in before:
        aws_iam(line)
    with pytest.raises(PermissionError, match=r"iam:PassRole on arn:aws:iam::\d+:role/faceloom-worker"):
        start(after_ray_up, "cpu", IamInstanceProfile=yaml.safe_load(profiles[0]))
    aws_iam(last)
    for name, profile in zip(WORKERS, profiles, strict=True):
        instance = start(after_ray_up, name, IamInstanceProfile=yaml.safe_load(profile))
        assert instance.iam_instance_profile["Arn"].endswith("/faceloom-worker")
    assert allowed("faceloom-worker", "s3:PutObject", "arn:aws:s3:::datasets/talks")
    assert not allowed("faceloom-worker", "ec2:RunInstances", "*")


def aws_iam(line: str) -> None:
    """What ``aws iam LINE`` does."""
    action, *words = shlex.split(line)
    options = {
        "".join(map(str.title, name[2:].split("-"))): value for name, value in zip(*[iter(words)] * 2, strict=True)
    }
    getattr(iam(), action.replace("-", "_"))(**options)
