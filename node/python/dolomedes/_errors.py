"""The package's exceptions and warnings."""


class DolomedesError(Exception):
    """A crawl or a call has failed. The message names the cause."""


class IncompleteError(DolomedesError):
    """The result lacks something, and `strict=True` was given."""


class IncompleteWarning(UserWarning):
    """The result lacks something."""
