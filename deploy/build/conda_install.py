"""Installs packages of conda-forge with py-rattler. deploy/build/conda provides that library, and calls this script."""

import argparse
import asyncio
import os
import signal
import sys
import tempfile
from pathlib import Path

from rattler import (
    Gateway,
    MatchSpec,
    RepoDataRecord,
    Subdir,
    VirtualPackage,
    install,
    solve,
)

# As for conda itself, this variable names a mirror that has the channels below it.
MIRROR = os.environ.get("CONDA_CHANNEL_ALIAS")
CHANNEL = f"{MIRROR.rstrip('/')}/conda-forge" if MIRROR else "conda-forge"
# A firewall may drop packets in silence. Without these limits, the setup would never get to compiling instead.
INDEX_TIMEOUT_SECONDS = 120
DOWNLOAD_TIMEOUT_SECONDS = 900


async def find_with_dependencies(gateway: Gateway, packages: list[str]) -> list[RepoDataRecord]:
    return await solve([CHANNEL], packages, gateway=gateway, virtual_packages=VirtualPackage.detect())


async def find_without_dependencies(gateway: Gateway, packages: list[str]) -> list[RepoDataRecord]:
    # Packages that only have headers and static libraries can be the same for all platforms.
    [native, portable] = await gateway.query([CHANNEL], [Subdir.current(), "noarch"], packages, recursive=False)

    records = []
    for package in packages:
        matches = [record for record in native + portable if MatchSpec(package).matches(record)]
        if not matches:
            raise LookupError(f"conda-forge has no {package} for this machine")
        records.append(max(matches, key=lambda record: record.version))
    return records


async def install_packages(arguments: argparse.Namespace) -> None:
    find = find_without_dependencies if arguments.no_deps else find_with_dependencies
    gateway = Gateway(cache_dir=arguments.index_cache)
    records = await asyncio.wait_for(find(gateway, arguments.packages), INDEX_TIMEOUT_SECONDS)

    # The archives are unpacked beside the folder, so that their files can be linked into it instead of copied.
    arguments.folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=arguments.folder.parent) as unpacked:
        installation = install(records, arguments.folder, cache_dir=Path(unpacked), show_progress=False)
        await asyncio.wait_for(installation, DOWNLOAD_TIMEOUT_SECONDS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--index-cache", type=Path, required=True, help="where the channel's index is kept")
    parser.add_argument("--no-deps", action="store_true", help="install only the named packages")
    parser.add_argument("folder", type=Path)
    parser.add_argument("packages", nargs="+", help="NAME=VERSION, or 'NAME ==VERSION BUILD'")
    arguments = parser.parse_intermixed_args()

    try:
        asyncio.run(install_packages(arguments))
    except TimeoutError:
        sys.exit("conda: conda-forge does not respond in time")
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    except Exception as error:  # noqa: BLE001  # The library's errors have no common base class.
        sys.exit(f"conda: {error}")


if __name__ == "__main__":
    main()
