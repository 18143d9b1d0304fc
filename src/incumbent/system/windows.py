"""The calls of the Windows API that the other modules of this package use. It is empty on other platforms."""

import sys

if sys.platform == "win32":
    import _winapi
    import ctypes
    import msvcrt
    import os
    from collections.abc import Iterator
    from ctypes import byref, c_uint64, c_void_p
    from ctypes.wintypes import DWORD, HANDLE, LPWSTR
    from pathlib import Path
    from typing import Final

    _kernel: Final = ctypes.WinDLL("kernel32", use_last_error=True)
    _security: Final = ctypes.WinDLL("advapi32", use_last_error=True)

    def _check(succeeded: int) -> None:
        if not succeeded:
            raise ctypes.WinError(ctypes.get_last_error())

    # Processes

    _QUERY_LIMITED_INFORMATION: Final = 0x1000
    _SUSPEND_RESUME: Final = 0x800
    _ERROR_INVALID_PARAMETER: Final = 87

    def open_process(pid: int, access: int = _winapi.SYNCHRONIZE | _QUERY_LIMITED_INFORMATION) -> int:
        """A handle, which keeps the pid from being reused. Raises ProcessLookupError, or another OSError."""
        try:
            return _winapi.OpenProcess(access, False, pid)
        except OSError as error:
            if error.winerror == _ERROR_INVALID_PARAMETER:
                raise ProcessLookupError(f"there is no process {pid}") from error
            raise

    def close_handle(handle: int) -> None:
        _winapi.CloseHandle(handle)

    def has_exited(process: int) -> bool:
        return _winapi.WaitForSingleObject(process, 0) == _winapi.WAIT_OBJECT_0

    def creation_time(process: int) -> int:
        """Windows stores it when the process starts, so setting the clock does not change it."""
        times = [c_uint64() for _ in range(4)]
        _check(_kernel.GetProcessTimes(HANDLE(process), *map(byref, times)))
        return times[0].value

    def set_suspended(pid: int, *, suspended: bool) -> None:
        process = open_process(pid, _SUSPEND_RESUME)
        try:
            native = ctypes.WinDLL("ntdll")
            status = (native.NtSuspendProcess if suspended else native.NtResumeProcess)(HANDLE(process))
        finally:
            close_handle(process)
        if status < 0:
            raise ctypes.WinError(native.RtlNtStatusToDosError(status))

    # Files

    _SHARE_READ_WRITE_DELETE: Final = 7
    _CREATE_NEW: Final = 1
    _CREATE_ALWAYS: Final = 2
    _OPEN_ALWAYS: Final = 4
    _LOCK_EXCLUSIVE_WITHOUT_WAITING: Final = 3
    _ERROR_LOCK_VIOLATION: Final = 33
    _LOCKED_BYTE: Final = 1 << 62
    """Other processes cannot read a locked byte, so it lies far beyond the end of the file."""
    _MOVE_REPLACE: Final = 1
    _MOVE_WRITE_THROUGH: Final = 8
    _DRIVE_REMOTE: Final = 4
    _LOCAL_DRIVES: Final = (2, 3, 6)  # removable, fixed, in memory
    _PATH_CHARACTERS_MAX: Final = 32768

    _kernel.CreateFileW.restype = HANDLE

    def open_file(path: Path, flags: int) -> int:
        """Like `os.open`, but binary, and the file can be renamed or deleted while it is open."""
        access = _winapi.GENERIC_WRITE if flags & (os.O_WRONLY | os.O_RDWR) else 0
        access |= 0 if flags & os.O_WRONLY else _winapi.GENERIC_READ
        if not flags & os.O_CREAT:
            how = _winapi.OPEN_EXISTING
        elif flags & os.O_EXCL:
            how = _CREATE_NEW
        else:
            how = _CREATE_ALWAYS if flags & os.O_TRUNC else _OPEN_ALWAYS
        handle = _kernel.CreateFileW(str(path), DWORD(access), _SHARE_READ_WRITE_DELETE, None, how, 0, None)
        _check(handle != HANDLE(-1).value)
        return msvcrt.open_osfhandle(handle, os.O_NOINHERIT | flags & os.O_APPEND)

    class _Overlapped(ctypes.Structure):
        _fields_ = (("status", c_void_p * 2), ("offset", c_uint64), ("event", HANDLE))

    def try_lock(fd: int) -> bool:
        file = HANDLE(msvcrt.get_osfhandle(fd))
        locked = _kernel.LockFileEx(
            file, _LOCK_EXCLUSIVE_WITHOUT_WAITING, 0, 1, 0, byref(_Overlapped(offset=_LOCKED_BYTE))
        )
        _check(locked or ctypes.get_last_error() == _ERROR_LOCK_VIOLATION)
        return bool(locked)

    def unlock(fd: int) -> None:
        _check(
            _kernel.UnlockFileEx(
                HANDLE(msvcrt.get_osfhandle(fd)), 0, 1, 0, byref(_Overlapped(offset=_LOCKED_BYTE))
            )
        )

    def move_file(source: Path, target: Path, *, replace: bool) -> None:
        """Returns when the new name is on the disk."""
        flags = _MOVE_WRITE_THROUGH | (_MOVE_REPLACE if replace else 0)
        _check(_kernel.MoveFileExW(str(source), str(target), flags))

    def drive_kind(path: Path) -> str:
        """Empty for a local drive."""
        volume = ctypes.create_unicode_buffer(_PATH_CHARACTERS_MAX)
        found = _kernel.GetVolumePathNameW(str(path), volume, len(volume))
        kind = _kernel.GetDriveTypeW(volume) if found else 0
        if kind in _LOCAL_DRIVES:
            return ""
        return "network drive" if kind == _DRIVE_REMOTE else "unknown drive"

    # Users and permissions

    ADMINISTRATORS: Final = ("S-1-5-32-544", "S-1-5-18")  # the group, and the system itself
    _ALL_USERS: Final = ("S-1-1-0", "S-1-5-4", "S-1-5-11", "S-1-5-32-545", "S-1-5-32-546")
    """Everyone, interactive users, authenticated users, Users and Guests."""
    _WRITING: Final = 0x2 | 0x4 | 0x40 | 0x4_0000 | 0x8_0000 | 0x1000_0000 | 0x4000_0000
    """Add a file or folder, delete one, change permissions or owner, and the generic rights to do all or to write."""
    _FILE_OBJECT: Final = 1
    _OWNER_AND_PERMISSIONS: Final = 1 | 4
    _ACCESS_ALLOWED: Final = 0
    _TOKEN_QUERY: Final = 8
    _TOKEN_USER: Final = 1
    _TOKEN_USER_BYTES_MAX: Final = 256

    def own_user() -> str:
        token, size = HANDLE(), DWORD()
        user = ctypes.create_string_buffer(_TOKEN_USER_BYTES_MAX)
        _check(_security.OpenProcessToken(HANDLE(_winapi.GetCurrentProcess()), _TOKEN_QUERY, byref(token)))
        try:
            _check(_security.GetTokenInformation(token, _TOKEN_USER, user, len(user), byref(size)))
        finally:
            _kernel.CloseHandle(token)
        return _sid_text(c_void_p.from_buffer(user))

    def is_administrator() -> bool:
        return bool(ctypes.WinDLL("shell32").IsUserAnAdmin())

    def read_access(path: Path) -> tuple[str, bool]:
        """The owner, and whether one of the groups of all users may write."""
        owner, permissions, whole = c_void_p(), c_void_p(), c_void_p()
        parts = byref(owner), None, byref(permissions), None, byref(whole)
        if code := _security.GetNamedSecurityInfoW(str(path), _FILE_OBJECT, _OWNER_AND_PERMISSIONS, *parts):
            raise ctypes.WinError(code)
        try:
            # Without a list of permissions, everyone may do everything.
            is_open = not permissions.value or any(writer in _ALL_USERS for writer in _writers(permissions))
            return _sid_text(owner), is_open
        finally:
            _kernel.LocalFree(whole)

    def _writers(permissions: c_void_p) -> Iterator[str]:
        """An entry has a type, flags and a size in 4 bytes, the rights in 4 more, and then the user or group."""
        entry, index = c_void_p(), 0
        while _security.GetAce(permissions, index, byref(entry)) and entry.value:
            head = ctypes.string_at(entry, 8)
            if head[0] == _ACCESS_ALLOWED and int.from_bytes(head[4:], "little") & _WRITING:
                yield _sid_text(c_void_p(entry.value + 8))
            index += 1

    def _sid_text(sid: c_void_p) -> str:
        text = LPWSTR()
        _check(_security.ConvertSidToStringSidW(sid, byref(text)))
        try:
            return text.value or ""
        finally:
            _kernel.LocalFree(text)
