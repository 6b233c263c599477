"""The exceptions. Only `OutcomeUnknown` means that a write may have been applied."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._batch import BatchResult


class Error(Exception):
    """The base of all exceptions of this package. If some operations of a batch failed, `results` has all results."""

    results: Sequence["BatchResult"] = ()


class ConfigError(Error):
    """The endpoints, CA certificate or token are missing or unusable."""


class Unavailable(Error):
    """No node served the request in time. Nothing was changed, and the call may be repeated."""


class Untrusted(ConfigError, Unavailable):
    """The cluster's certificates have expired, name other hosts, or are from another CA. Nothing was sent."""


class OutcomeUnknown(Error):
    """The write may have been applied, or may still be applied later. Repeating the call may apply it twice."""


class Refused(Error):
    """A node rejected the request and changed nothing. `kind` names the problem, for example `forbidden`."""

    def __init__(self, message: str, status: int = 0, kind: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.kind = kind


class ConditionFailed(Refused):
    """The key was not in the state that `if_match` or `create` required."""


class LockTimeout(Error):
    """The lock was not acquired in time."""


class LockLost(Error):
    """The lease has ended, and another process may hold the lock."""
