"""The files whose changes make `cluster-cli run --reload` restart its node.

A scan lists the files, and watchfiles says when to scan again. Its own recursion would
enter `node_modules`, stop silently at a folder that it cannot read, and name no file of
a folder that is moved.
"""

from __future__ import annotations

import os
from contextlib import closing, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import ClusterError
from clusterkit.errors.config_errors import not_installed

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.settings.values import Settings

POLL_MS: Final = 200
"""The longest wait of the watcher's thread. Changes in that time count as one."""

_INSTALLED: Final = frozenset({"node_modules", "site-packages", "dist-packages"})


def require_watchfiles() -> None:
    """Raise a `ConfigError` if the package is not installed."""
    if find_spec("watchfiles") is None:
        raise not_installed("--reload", "watchfiles")


def named_paths(settings: Settings) -> list[Path]:
    """Return the file of settings, and the user's modules and packages that they name."""
    found = [] if settings.file is None else [Path(settings.file).absolute()]
    places = *settings["actors"].values(), *settings["entities"].values()
    for place in (*places, *settings["middleware"]):
        # Only for a name with a dot would Python import something.
        with suppress(ImportError, ValueError):
            spec = find_spec(place.partition(":")[0].partition(".")[0])
            if spec is not None:
                names = spec.submodule_search_locations or [spec.origin or ""]
                paths = (Path(name).absolute() for name in names if name)
                found += (path for path in paths if _INSTALLED.isdisjoint(path.parts))
    return found


def _is_module(name: str) -> bool:
    """Editors give their temporary files names that Python could not import."""
    return (
        name.endswith(".py")
        and f"_{name.removesuffix('.py')}".isidentifier()
        and not name.startswith("flycheck_")
    )


def _is_source_folder(path: str) -> bool:
    name = os.path.basename(path)  # noqa: PTH119 - a scan may pass 100,000 folders
    return (
        name.isprintable()  # watchfiles takes no name that is not UTF-8
        and not name.startswith(".")
        and name not in {"__pycache__", *_INSTALLED}
        and not os.path.exists(f"{path}/pyvenv.cfg")  # noqa: PTH110
    )


class ModuleScan:
    """The modules below some folders at one moment. Symbolic links are followed.

    Args:
        roots: The folders. A file among them counts whatever its name is.

    Attributes:
        stamps: For each file, as Python finds it, a value that each save changes.
        folders: The real paths of the folders to watch.
    """

    def __init__(self, roots: list[Path]) -> None:
        self.roots = roots
        self.stamps: dict[Path, tuple[int, ...]] = {}
        self.folders: set[str] = set()
        self._real: dict[str, Path] = {}
        for file in [file for root in roots for file in self._walk(root)]:
            # An editor replaces a file, so its folder is watched.
            real = os.path.realpath(file)
            self._real[real] = file
            for folder in map(os.path.realpath, (file.parent, Path(real).parent)):
                if os.access(folder, os.R_OK):
                    self.folders.add(folder)
            with suppress(OSError):  # it is gone, or its link leads nowhere
                found = file.stat()
                self.stamps[file] = found.st_ino, found.st_mtime_ns, found.st_ctime_ns

    def _walk(self, root: Path) -> Iterator[Path]:
        if not os.path.isdir(root):  # noqa: PTH112 - it raises nothing
            yield root
        for folder, folders, files in os.walk(root, followlinks=True):
            real = os.path.realpath(folder)
            if real in self.folders:
                folders.clear()
                continue
            self.folders.add(real)
            folders[:] = sorted(
                n for n in folders if _is_source_folder(f"{folder}/{n}")
            )
            yield from (Path(folder, name) for name in files if _is_module(name))

    def changed_since(self, before: ModuleScan) -> set[Path]:
        """Return the files that are new, gone or saved."""
        return {file for file, _ in self.stamps.items() ^ before.stamps.items()}

    def files_at(self, paths: set[str]) -> set[Path]:
        """Return its files that have these real paths."""
        return {self._real[path] for path in paths if path in self._real}

    def may_change(self, path: str) -> bool:
        """Return whether an event at a path could change the result of a scan."""
        return (
            path in self._real
            or path in self.folders
            or Path(path) in self.stamps
            or _is_module(Path(path).name)
            or (os.path.isdir(path) and _is_source_folder(path))  # noqa: PTH112
        )


async def watch(
    roots: Callable[[], list[Path]],
    tell: Callable[[set[Path]], None],
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Call `tell` with the files that have changed, until cancelled.

    Args:
        roots: Returns the folders and files to watch, the main folder first.
        tell: Gets the files.
        task_status: Started when no change can be missed any more.

    Raises:
        ClusterError: The system cannot watch them.
    """
    scan = await trio.to_thread.run_sync(ModuleScan, roots())
    task_status.started()
    while True:
        before, paths = scan, await _next_events(scan, roots)
        scan = await trio.to_thread.run_sync(ModuleScan, roots())
        # The events count too, since a file system may keep only whole seconds.
        if files := scan.changed_since(before) | before.files_at(paths):
            tell(files)


async def _next_events(scan: ModuleScan, roots: Callable[[], list[Path]]) -> set[str]:
    """Wait until a scan may be out of date; return the paths of the events, if any."""
    import watchfiles

    batches = watchfiles.watch(
        *scan.folders,
        watch_filter=None,  # otherwise a busy store would keep the thread from returning
        debounce=POLL_MS,
        rust_timeout=POLL_MS,
        yield_on_timeout=True,
        recursive=False,
    )

    def look() -> set[str]:
        return {path for _, path in next(batches) if scan.may_change(path)}

    try:
        with closing(batches):
            paths = await trio.to_thread.run_sync(look)
            # The first wait has started the watch. A second scan finds what came before.
            again = await trio.to_thread.run_sync(ModuleScan, scan.roots)
            if (again.stamps, again.folders) == (scan.stamps, scan.folders):
                while not paths and roots() == scan.roots:
                    paths = await trio.to_thread.run_sync(look)
            return paths
    except (OSError, RuntimeError, UnicodeError) as error:
        # A folder has gone since the scan, or a name is not UTF-8: the next scan will do.
        passes = isinstance(error, FileNotFoundError | PermissionError | UnicodeError)
        if passes or "Unable to decode path" in str(error):
            await trio.sleep(POLL_MS / 1000)
            return set()
        raise ClusterError(
            f"--reload cannot watch {scan.roots[0]}: {error}; run it in a smaller folder, "
            "or set WATCHFILES_FORCE_POLLING=1"
        ) from error
