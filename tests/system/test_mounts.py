"""Which directories pass for a local disk."""

from pathlib import Path

import pytest

from incumbent.errors import InvalidInput
from incumbent.system.mounts import refuse_network_file_system


def mounted(tmp_path: Path, device: str, kind: str) -> Path:
    mountinfo = tmp_path / "mountinfo"
    mountinfo.write_text(
        f"22 1 254:0 / / rw shared:1 - ext4 /dev/vda rw\n40 22 {device} / /data rw - {kind} source rw\n"
    )
    return mountinfo


@pytest.mark.parametrize(
    ("device", "kind"),
    [
        *(("0:33", kind) for kind in ("nfs4", "cifs", "9p", "virtiofs", "vboxsf", "wekafs", "panfs", "fuse")),
        *(
            ("0:33", f"fuse.{name}")
            for name in ("gcsfuse", "mountpoint-s3", "blobfuse2", "juicefs", "rclone")
        ),
        *(("8:16", kind) for kind in ("gfs2", "ocfs2")),
    ],
)
@pytest.mark.linux
def test_what_other_hosts_may_write_to_is_refused_by_name(tmp_path: Path, device: str, kind: str) -> None:
    """P50: gcsfuse, for one, lets the first mount that flushes win."""
    with pytest.raises(InvalidInput, match=rf"/data/x is on .*\({kind}\)"):
        refuse_network_file_system("path", Path("/data/x"), mounted(tmp_path, device, kind))


@pytest.mark.parametrize(
    ("device", "kind"),
    [
        *(("8:16", kind) for kind in ("ext3", "f2fs", "fuseblk", "ntfs3", "of-tomorrow")),
        *(("0:33", kind) for kind in ("btrfs", "zfs", "overlay", "tmpfs", "fuse.gocryptfs")),
    ],
)
def test_disks_of_this_host_pass(tmp_path: Path, device: str, kind: str) -> None:
    refuse_network_file_system("path", Path("/data/x"), mounted(tmp_path, device, kind))
    refuse_network_file_system("path", Path("/database"), mounted(tmp_path, "0:33", "nfs4"))
