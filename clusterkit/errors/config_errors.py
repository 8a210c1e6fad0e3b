"""`ConfigError`: a setting, an argument or the installation needs a correction."""

import sys

from clusterkit.errors.cluster_error import ClusterError


class ConfigError(ClusterError, ValueError):
    """A setting or argument is missing or not allowed; correct it and start again.

    Attributes:
        may_pass: Whether a later start or try may succeed with the same program and
            settings. For example, it is True if the file of a cookie or certificate does
            not exist, if the certificate is not valid yet, if your database user lacks a
            privilege, or if your database lacks the table for posts.
    """

    code = "config"
    exit_status = 2

    def __init__(self, *args: object, may_pass: bool = False) -> None:
        super().__init__(*args)
        self.may_pass = may_pass


def not_installed(purpose: str, *packages: str) -> ConfigError:
    """Return the error for packages that this Python does not have.

    It names the packages themselves and not an extra of clusterkit: on the package
    index, the name clusterkit belongs to another project.

    Args:
        purpose: What they are needed for, as the beginning of a sentence with "needs".
        packages: Their names on the package index.
    """
    import shlex  # noqa: PLC0415 - rarely needed

    python = shlex.quote(sys.executable or "python")
    names = " ".join(packages)
    return ConfigError(
        f"{purpose} needs {' and '.join(packages)}, which {python} does not have: "
        f"{python} -m pip install {names}"
    )
