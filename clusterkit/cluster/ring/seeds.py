"""Checks seeds, and notes their addresses: a node may call one before it has met it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from clusterkit.errors import ConfigError
from clusterkit.names import NodeInfo, node_info

if TYPE_CHECKING:
    from clusterkit.net.kernel import Kernel


def checked_seeds(seeds: object, what: str = "seeds") -> list[NodeInfo]:
    """Return the seeds as `NodeInfo`s.

    Raises:
        ConfigError: They are not a list, or one of them is not `name@host:port`.
    """
    if isinstance(seeds, str):
        raise ConfigError(f"{what} must be a list: [{seeds!r:.100}]")
    if not isinstance(seeds, Iterable):
        raise ConfigError(
            f"{what} must be a list of name@host:port, not {seeds!r:.100}"
        )
    found = list(seeds)
    for seed in found:
        if not isinstance(seed, (str, NodeInfo)):
            raise ConfigError(f"a seed must be name@host:port, not {seed!r:.100}")
    return [node_info(seed) for seed in found]


def know_seeds(kernel: Kernel, seeds: Iterable[NodeInfo]) -> None:
    """Store the address of each seed, unless the node knows where that seed is."""
    for seed in seeds:
        if seed.id != kernel.me.name and kernel.address_of(seed.id) is None:
            kernel.set_address(seed)
