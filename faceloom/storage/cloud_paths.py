"""Path classes for object stores: S3, Google Cloud Storage and Azure.

Their file system is a :class:`GuardedFileSystem`, which handles outages. A path keeps that file system and its Azure
account when it is joined or pickled, and its text names the account too.
"""

import os
from collections.abc import Mapping
from typing import Any

from upath.implementations import cloud

from faceloom.storage.guard import GuardedFileSystem
from faceloom.storage.literal_paths import LiteralPath


class _GuardedCloudPath(LiteralPath, cloud.CloudPath):
    """A cloud path whose requests go through a :class:`GuardedFileSystem`."""

    __slots__ = ()

    @classmethod
    def _fs_factory(cls, urlpath: str, protocol: str, storage_options: Mapping[str, Any]) -> Any:
        """Create the fsspec file system and wrap it in a guard. This overrides a hook of ``UPath``."""
        system = super()._fs_factory(urlpath, protocol, storage_options)

        # The second argument names the storage. Outages are tracked per name, so per kind of store and Azure account.
        return GuardedFileSystem(system, f"{cls.__name__}/{_find_account(storage_options)}")


class S3Path(_GuardedCloudPath, cloud.S3Path):
    """A path on S3 or on an S3-compatible store."""

    __slots__ = ()


class GCSPath(_GuardedCloudPath, cloud.GCSPath):
    """A path on Google Cloud Storage."""

    __slots__ = ()


class AzurePath(_GuardedCloudPath, cloud.AzurePath):
    """A path on Azure. Its text includes the storage account, unless the environment provides that."""

    __slots__ = ()

    def __str__(self) -> str:
        text = super().__str__()
        protocol, separator, container_and_key = text.partition("://")
        if not separator or not (account := _find_account(self.storage_options)):
            return text
        container, _, key = container_and_key.partition("/")
        return f"{protocol}://{container}@{account}.dfs.core.windows.net/{key}"


def _find_account(options: Mapping[str, Any]) -> str:
    """Return the Azure account of a path, or "" if there is none or the environment already provides it.

    Datasets store a path in its short form if the environment provides the account.
    """
    account = options.get("account_name", "")
    is_in_environment = (
        os.environ.get("AZURE_STORAGE_CONNECTION_STRING") or os.environ.get("AZURE_STORAGE_ACCOUNT_NAME") == account
    )
    return "" if is_in_environment else str(account)


PATH_CLASS_BY_PROTOCOL: dict[str, Any] = {
    **dict.fromkeys(("s3", "s3a"), S3Path),
    **dict.fromkeys(("gs", "gcs"), GCSPath),
    **dict.fromkeys(("abfs", "abfss", "az"), AzurePath),
}
"""The path class for each URL protocol of an object store."""
