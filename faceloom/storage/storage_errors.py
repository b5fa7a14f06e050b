"""Classify the errors of remote storage, whichever library raised them, and describe them without revealing secrets.

An error that is neither transient nor refused is final. Libraries wrap each other's exceptions, so most functions
examine an error's whole chain of causes.
"""

import errno
import os
import re
from collections.abc import Iterator

_TRANSIENT_HTTP_STATUSES = frozenset({408, 429, 500, 502, 503, 504})
_THROTTLED_CODES = frozenset(
    {"SlowDown", "Throttling", "ThrottlingException", "RequestThrottled", "RequestLimitExceeded"}
    | {"TooManyRequestsException"}
)
"""The S3 error codes that ask the client to slow down."""
_CHECKSUM_CODES = frozenset({"XAmzContentSHA256Mismatch", "BadDigest"})
"""The S3 error codes for an upload whose checksum was rejected."""
# S3 error codes that are transient even if their HTTP status is not: a body that broke off has status 400, and a
# conflicting write has 409.
_TRANSIENT_CODES = (
    _THROTTLED_CODES
    | {"RequestTimeout", "IncompleteBody", "OperationAborted"}
    | _CHECKSUM_CODES
    | {"InternalError", "ServiceUnavailable"}
)
_TRANSIENT_ERRNO = frozenset(
    {errno.ECONNRESET, errno.ECONNABORTED, errno.ECONNREFUSED, errno.EPIPE, errno.ETIMEDOUT}
    | {errno.ENETUNREACH, errno.EHOSTUNREACH, errno.ENETDOWN, errno.ENETRESET}
)
# Exception classes are given by package and name, so that none of the packages has to be installed or imported. A class
# also stands for its subclasses.
_TRANSIENT_CLASSES = frozenset(
    {
        "botocore.HTTPClientError",
        "botocore.ConnectionError",
        "botocore.IncompleteReadError",
        "botocore.ResponseParserError",
    }
    | {"aiohttp.ClientPayloadError", "aiohttp.ClientConnectionError", "urllib3.ProtocolError"}
    | {"requests.ConnectionError", "requests.Timeout", "requests.ChunkedEncodingError"}
    | {"gcsfs.ChecksumError", "google.TransportError"}
    | {"azure.ServiceRequestError", "azure.ServiceResponseError", "azure.IncompleteReadError"}
    | {"http.HTTPException", "asyncio.IncompleteReadError"}
)
_PERMANENT_CLASSES = frozenset({"botocore.SSLError", "aiohttp.ClientSSLError", "requests.SSLError"})
"""TLS errors, which are not transient even if they derive from one of the transient classes."""
_REFUSED_HTTP_STATUSES = frozenset({401, 403, 407})
_EXPIRED_CODES = frozenset({"ExpiredToken", "TokenRefreshRequired"})
_REFUSED_CODES = _EXPIRED_CODES | {"InvalidToken", "InvalidAccessKeyId"}
_WRONG_REGION_CODE = "AuthorizationHeaderMalformed"
_STILL_EXPIRED_TEXT = "refreshed credentials are still expired"
"""Part of the message of the plain ``RuntimeError`` that botocore raises if renewed credentials have expired too."""
_CREDENTIAL_CLASS_FRAGMENTS = (
    "Credential",
    "ClientAuthentication",
    "ProfileNotFound",
    "TokenRetrieval",
    "UnauthorizedSSOToken",
    "RefreshError",
)
"""An exception whose class name contains one of these strings means that there are no valid credentials."""
_GCS_FORBIDDEN_PREFIX = "Forbidden: "
"""The start of the message of the plain ``OSError`` that gcsfs raises if Google answers with status 403."""
_STORAGE_PACKAGES = frozenset(
    {"botocore", "aiobotocore", "s3fs", "aiohttp", "gcsfs", "google", "adlfs", "azure", "fsspec", "requests", "urllib3"}
)

PROTOCOL_PATTERN = re.compile(r"([a-zA-Z][a-zA-Z0-9+.:-]*)://")
_PROTOCOLS_WITH_SECRET_USER = frozenset({"http", "https", "s3", "s3a", "gs", "gcs"})
"""The protocols for which a user name in a URL counts as a secret even without a password."""
_SECRET_QUERY_PATTERN = re.compile(
    r"([?&](?:x-amz-(?:signature|credential|security-token)|x-goog-(?:signature|credential)|awsaccesskeyid|signature|sig"
    r"|token|access_token|key|api_key|secret|password)=)[^&#\s]+",
    re.IGNORECASE,
)
"""Matches a query parameter that grants access. Group 1 is everything before its value."""
_USER_INFO_PATTERN = re.compile(r"(://)[^/@\s]+@")
_SECRET_VARIABLE_PATTERN = re.compile(r"SECRET|TOKEN|PASSWORD|ACCESS_KEY|ACCOUNT_KEY|CONNECTION_STRING|CREDENTIAL")
"""Matches the names of environment variables that hold secrets."""
_MIN_SECRET_LENGTH = 6
"""Shorter values of environment variables are not masked in messages."""


def is_transient(error: BaseException) -> bool:
    """Return whether the same transfer may succeed a little later.

    Throttling, temporary server errors, broken connections and timeouts are transient. Missing files, refused
    credentials, bad requests and problems of this machine are not.
    """
    # The outermost error that can be classified decides.
    verdicts = [_classify_transient(cause) for cause in iter_error_chain(error)]
    return next((verdict for verdict in verdicts if verdict is not None), False)


def is_refused(error: BaseException) -> bool:
    """Return whether the storage refused the credentials or denied access, or there are no credentials."""
    # S3 also answers with status 403 for an object in archival storage, which other credentials would not help to read.
    if is_transient(error) or _is_archived(error):
        return False
    return lacks_credentials(error) or any(
        _get_http_status(cause) in _REFUSED_HTTP_STATUSES or _get_s3_code(cause) == _WRONG_REGION_CODE
        for cause in iter_error_chain(error)
    )


def lacks_credentials(error: BaseException) -> bool:
    """Return whether the credentials are missing, unknown or expired, so that no object at all can be read."""
    # A failed ``AssumeRole`` operation means that the temporary credentials of a role could not be obtained.
    return has_expired(error) or any(
        _get_http_status(cause) == 401
        or _get_s3_code(cause) in _REFUSED_CODES
        or any(name in type(cause).__name__ for name in _CREDENTIAL_CLASS_FRAGMENTS)
        or str(getattr(cause, "operation_name", "")).startswith("AssumeRole")
        for cause in iter_error_chain(error)
    )


def has_expired(error: BaseException) -> bool:
    """Return whether an error says that the credentials have expired."""
    return any(
        _get_s3_code(cause) in _EXPIRED_CODES or (type(cause) is RuntimeError and _STILL_EXPIRED_TEXT in str(cause))
        for cause in iter_error_chain(error)
    )


def may_be_outage(error: BaseException) -> bool:
    """Return whether an error could concern the whole storage: it is transient, or there are no valid credentials."""
    return is_transient(error) or lacks_credentials(error)


def is_throttled(error: BaseException) -> bool:
    """Return whether the storage asked for fewer requests."""
    return any(
        _get_s3_code(cause) in _THROTTLED_CODES or _get_http_status(cause) == 429 for cause in iter_error_chain(error)
    )


def rejects_checksum(error: BaseException) -> bool:
    """Return whether the storage rejected the checksum of an upload."""
    return any(_get_s3_code(cause) in _CHECKSUM_CODES for cause in iter_error_chain(error))


def lacks_error_code(error: BaseException) -> bool:
    """Return whether S3 answered with status 400 or 403 but gave no reason, as it does for HEAD requests."""
    return any(_get_s3_code(cause) in ("400", "403") for cause in iter_error_chain(error))


def _is_archived(error: BaseException) -> bool:
    """Return whether the object cannot be read because it is in an archival storage class, such as Glacier."""
    return any(
        _get_s3_code(cause) == "InvalidObjectState" or getattr(cause, "error_code", None) == "BlobArchived"
        for cause in iter_error_chain(error)
    )


def is_of_storage(error: BaseException) -> bool:
    """Return whether a storage library raised the error or one of its causes."""
    return any(
        type(cause).__module__.partition(".")[0] in _STORAGE_PACKAGES or _is_forbidden(cause)
        for cause in iter_error_chain(error)
    )


def reason(error: BaseException) -> str:
    """Describe the error in one line, without secrets."""
    code = next((code for cause in iter_error_chain(error) if (code := _get_s3_code(cause))), None)
    text = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
    lines = text.strip().splitlines() or [type(error).__name__]
    line = lines[0] if code is None or code in lines[0] else f"{code}: {lines[0]}"
    return scrubbed(line)


def remedy(error: BaseException) -> str:
    """Return advice on what to do about a storage error.

    Datasets store this text in their ledger, so the wording must not change.
    """
    if _is_archived(error):
        return "the object is in an archive class, such as Glacier; restore it first (for S3, aws s3api restore-object)"
    if is_refused(error):
        return (
            "the storage refuses the credentials, or they lack permissions; set them in the environment (for S3, "
            "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; for Google Cloud, GOOGLE_APPLICATION_CREDENTIALS), "
            "or use the role of the machine"
        )
    if rejects_checksum(error):
        return "the storage rejects the checksum of an upload; try AWS_REQUEST_CHECKSUM_CALCULATION=when_required"
    if is_transient(error):
        return "the storage is unreachable or busy; check its address (for S3, AWS_ENDPOINT_URL) and try again"
    return "check that the bucket exists and that the URL is right"


def _classify_transient(error: BaseException) -> bool | None:
    """Return whether ``error`` itself is transient, or None if only its cause can tell."""
    class_names = {
        f"{error_class.__module__.partition('.')[0]}.{error_class.__name__}" for error_class in type(error).__mro__
    }
    if class_names & _PERMANENT_CLASSES:
        return False
    if _get_s3_code(error) in _TRANSIENT_CODES:
        return True
    status = _get_http_status(error)
    if status is not None:
        return status in _TRANSIENT_HTTP_STATUSES
    if class_names & _TRANSIENT_CLASSES or isinstance(error, ConnectionError | TimeoutError):
        return True
    if isinstance(error, OSError) and error.errno in _TRANSIENT_ERRNO:
        return True
    return None


def _get_http_status(error: BaseException) -> int | None:
    """Return the HTTP status of an error of botocore, aiohttp, requests, gcsfs or azure, if it has one."""
    response = getattr(error, "response", None)
    if isinstance(response, dict):
        status = response.get("ResponseMetadata", {}).get("HTTPStatusCode")
    else:
        status = getattr(response, "status_code", None)
    for name in ("status", "code", "status_code"):
        status = status if status is not None else getattr(error, name, None)
    try:
        return int(status) if status is not None else 403 if _is_forbidden(error) else None
    except TypeError, ValueError:
        return None


def _is_forbidden(error: BaseException) -> bool:
    """Return whether this is the plain ``OSError`` with which gcsfs reports status 403."""
    return type(error) is OSError and str(error).startswith(_GCS_FORBIDDEN_PREFIX)


def _get_s3_code(error: BaseException) -> str | None:
    """Return the S3 error code of a botocore exception, such as ``SlowDown``, or None if there is none."""
    response = getattr(error, "response", None)
    code = response.get("Error", {}).get("Code") if isinstance(response, dict) else None
    return str(code) if code else None


def iter_error_chain(error: BaseException) -> Iterator[BaseException]:
    """Yield ``error`` and its chain of causes. s3fs raises Python's built-in exceptions from those of botocore."""
    seen_ids: set[int] = set()
    cause: BaseException | None = error
    while cause is not None and id(cause) not in seen_ids:
        seen_ids.add(id(cause))
        yield cause
        cause = cause.__cause__


def holds_secret(text: str) -> bool:
    """Return whether ``text`` is a URL with a password, or with a signature or token that gives access to private data."""
    protocol_match = PROTOCOL_PATTERN.match(text)
    if protocol_match is None:
        return False
    user, at_sign, _ = text[protocol_match.end() :].partition("/")[0].rpartition("@")
    has_secret_user = bool(at_sign) and (":" in user or protocol_match[1].lower() in _PROTOCOLS_WITH_SECRET_USER)
    return has_secret_user or _SECRET_QUERY_PATTERN.search(text) is not None


def scrubbed(text: str) -> str:
    """Return ``text`` with ``***`` in place of the passwords and signatures in URLs, and of secrets from the environment."""
    text = _SECRET_QUERY_PATTERN.sub(r"\1***", _USER_INFO_PATTERN.sub(r"\1***@", text))
    for name, value in os.environ.items():
        if len(value) >= _MIN_SECRET_LENGTH and _SECRET_VARIABLE_PATTERN.search(name.upper()):
            text = text.replace(value, "***")
    return text


class TooLarge(Exception):
    """Raised if a file to be downloaded is larger than the caller allows."""
