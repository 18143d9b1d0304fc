"""Installs one conda-forge package, for `packages.conda`: SPEC DIRECTORY FINAL_DIRECTORY CACHE."""

import asyncio
import sys
from pathlib import Path

from rattler import Gateway, VirtualPackage, install, solve


async def main(spec, directory, final_directory, cache):
    gateway = Gateway(cache_dir=Path(cache, "index"))
    records = await solve(["conda-forge"], [spec], gateway, virtual_packages=VirtualPackage.detect())
    await install(
        records,
        directory,
        Path(cache, "packages"),
        show_progress=False,
        alternative_target_prefix=final_directory,
    )


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
