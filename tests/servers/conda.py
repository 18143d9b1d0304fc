"""Installs conda-forge packages, for `packages.conda`: SPECS DIRECTORY FINAL_DIRECTORY CACHE."""

import asyncio
import sys
from pathlib import Path

from rattler import Gateway, VirtualPackage, install, solve


async def main(specs, directory, final_directory, cache):
    gateway = Gateway(cache_dir=Path(cache, "index"))
    records = await solve(["conda-forge"], specs.split(), gateway, virtual_packages=VirtualPackage.detect())
    await install(
        records,
        directory,
        Path(cache, "packages"),
        show_progress=False,
        alternative_target_prefix=final_directory,
    )


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
