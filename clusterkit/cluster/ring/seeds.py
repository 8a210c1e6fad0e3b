"""The addresses of seeds, which a node may call by name before it has met them."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.names import NodeInfo
    from clusterkit.net.kernel import Kernel


def know_seeds(kernel: Kernel, seeds: Iterable[NodeInfo]) -> None:
    """Store the address of each seed, unless the node knows where that one is."""
    for seed in seeds:
        if seed.id != kernel.me.name and kernel.address_of(seed.id) is None:
            kernel.set_address(seed)
