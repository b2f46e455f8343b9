//! Safe wrappers of the Windows calls that the other files of this module need.

use std::ffi::{OsStr, c_void};
use std::fs::File;
use std::io;
use std::os::windows::ffi::OsStrExt;
use std::os::windows::io::{AsRawHandle, AsRawSocket, FromRawHandle, OwnedHandle};
use std::os::windows::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::ptr::{null, null_mut};

use windows_sys::Win32::Foundation::{
    GENERIC_READ, GENERIC_WRITE, HANDLE, HANDLE_FLAG_INHERIT, INVALID_HANDLE_VALUE, LocalFree,
    SetHandleInformation,
};
use windows_sys::Win32::Networking::WinSock::{IPPROTO_TCP, SOCKET, TCP_MAXRT, setsockopt};
use windows_sys::Win32::Security::Authorization::{
    ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, SDDL_REVISION_1,
};
use windows_sys::Win32::Security::{
    GetTokenInformation, SECURITY_ATTRIBUTES, TOKEN_QUERY, TOKEN_USER, TokenUser,
};
use windows_sys::Win32::Storage::FileSystem::{
    BY_HANDLE_FILE_INFORMATION, CREATE_NEW, CreateDirectoryW, CreateFileW, FILE_ATTRIBUTE_NORMAL,
    FILE_SHARE_DELETE, FILE_SHARE_READ, FILE_SHARE_WRITE, GetFileInformationByHandle,
};
use windows_sys::Win32::System::Console::{
    CONSOLE_SCREEN_BUFFER_INFO, ENABLE_VIRTUAL_TERMINAL_PROCESSING, GetConsoleMode,
    GetConsoleScreenBufferInfo, SetConsoleMode,
};
use windows_sys::Win32::System::Threading::{
    CREATE_NEW_PROCESS_GROUP, CREATE_NO_WINDOW, GetCurrentProcess, OpenProcessToken,
};
use windows_sys::Win32::UI::Shell::ShellExecuteW;
use windows_sys::Win32::UI::WindowsAndMessaging::SW_SHOWNORMAL;
use windows_sys::core::{BOOL, PCWSTR};

fn check(succeeded: BOOL) -> io::Result<()> {
    if succeeded == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Takes over the handle that a call has just returned.
///
/// # Safety
/// Nothing else may close the handle.
unsafe fn owned(handle: HANDLE) -> io::Result<OwnedHandle> {
    check((!handle.is_null() && handle != INVALID_HANDLE_VALUE).into())?;
    // SAFETY: the handle is valid, and the caller has no other owner for it.
    Ok(unsafe { OwnedHandle::from_raw_handle(handle) })
}

/// UTF-16 with a terminating zero.
fn wide(text: impl AsRef<OsStr>) -> io::Result<Vec<u16>> {
    let units: Vec<u16> = text.as_ref().encode_wide().collect();
    if units.contains(&0) { Err(io::ErrorKind::InvalidInput.into()) } else { Ok([units, vec![0]].concat()) }
}

/// Memory that Windows has allocated for a result.
struct Local(*mut c_void);

impl Drop for Local {
    fn drop(&mut self) {
        // SAFETY: the pointer is null or comes from `LocalAlloc`, and is freed only here.
        unsafe { LocalFree(self.0) };
    }
}

/// The security identifier of this process' user, as in `S-1-5-21-…`.
fn user_sid() -> io::Result<String> {
    // A `TOKEN_USER`, aligned, and behind it the identifier, which has at most 68 bytes.
    let mut user = [0_u64; 16];
    let (mut token, mut length, mut text) = (null_mut(), 0, Local(null_mut()));
    // SAFETY: all pointers lead to locals of the given sizes. Windows ends the text with a zero.
    unsafe {
        check(OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &raw mut token))?;
        let token = owned(token)?;
        check(GetTokenInformation(
            token.as_raw_handle(),
            TokenUser,
            user.as_mut_ptr().cast(),
            16 * 8,
            &raw mut length,
        ))?;
        check(ConvertSidToStringSidW(
            (*user.as_ptr().cast::<TOKEN_USER>()).User.Sid,
            (&raw mut text.0).cast(),
        ))?;
        let start: PCWSTR = text.0.cast();
        let units: Vec<u16> = (0..).map(|at| *start.add(at)).take_while(|unit| *unit != 0).collect();
        Ok(String::from_utf16_lossy(&units))
    }
}

/// Calls `create` with an access control list that admits only this user and inherits nothing. `flags` are those of its
/// entry, in the Security Descriptor Definition Language. An object that has the list from its creation is never open.
fn as_private<T>(flags: &str, create: impl FnOnce(&SECURITY_ATTRIBUTES) -> io::Result<T>) -> io::Result<T> {
    let text = wide(format!("D:P(A;{flags};FA;;;{})", user_sid()?))?;
    let mut descriptor = Local(null_mut());
    // SAFETY: the text ends with a zero, and the size may be null.
    check(unsafe {
        ConvertStringSecurityDescriptorToSecurityDescriptorW(
            text.as_ptr(),
            SDDL_REVISION_1,
            &raw mut descriptor.0,
            null_mut(),
        )
    })?;
    create(&SECURITY_ATTRIBUTES {
        nLength: size_of::<SECURITY_ATTRIBUTES>().try_into().map_err(io::Error::other)?,
        lpSecurityDescriptor: descriptor.0,
        bInheritHandle: 0,
    })
}

pub(super) fn create_private_file(path: &Path) -> io::Result<File> {
    let path = wide(path)?;
    // As with the standard library's files, it can be renamed and removed while it is open.
    let (access, sharing) =
        (GENERIC_READ | GENERIC_WRITE, FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE);
    // SAFETY: the path ends with a zero, and the new handle has no other owner.
    let handle = as_private("", |security| unsafe {
        owned(CreateFileW(
            path.as_ptr(),
            access,
            sharing,
            security,
            CREATE_NEW,
            FILE_ATTRIBUTE_NORMAL,
            null_mut(),
        ))
    });
    handle.map(File::from)
}

/// The files and directories in it inherit its list.
pub(super) fn create_private_directory(path: &Path) -> io::Result<()> {
    let path = wide(path)?;
    // SAFETY: the path ends with a zero.
    as_private("OICI", |security| check(unsafe { CreateDirectoryW(path.as_ptr(), security) }))
}

/// What tells a file from the others of its volume.
pub(super) fn file_id(file: &File) -> io::Result<(u32, u32)> {
    let mut found = BY_HANDLE_FILE_INFORMATION::default();
    // SAFETY: the handle is open, and the pointer leads to a local.
    check(unsafe { GetFileInformationByHandle(file.as_raw_handle(), &raw mut found) })?;
    Ok((found.nFileIndexHigh, found.nFileIndexLow))
}

/// Opens a file as a double click does.
pub(super) fn shell_open(path: &Path) -> io::Result<()> {
    let path = wide(path)?;
    // SAFETY: the path ends with a zero, and the other pointers may be null.
    let result = unsafe { ShellExecuteW(null_mut(), null(), path.as_ptr(), null(), null(), SW_SHOWNORMAL) };
    // The values up to 32 are errors.
    check((result.addr() > 32).into())
}

pub(super) fn console_columns() -> Option<usize> {
    let mut console = CONSOLE_SCREEN_BUFFER_INFO::default();
    // SAFETY: the pointer leads to a local. The call fails for a handle that is not a console.
    check(unsafe { GetConsoleScreenBufferInfo(io::stdout().as_raw_handle(), &raw mut console) }).ok()?;
    usize::try_from(console.srWindow.Right - console.srWindow.Left + 1).ok()
}

pub(super) fn enable_virtual_terminal() {
    for handle in [io::stdout().as_raw_handle(), io::stderr().as_raw_handle()] {
        let mut mode = 0;
        // SAFETY: the pointer leads to a local. The calls fail for a handle that is not a console.
        unsafe {
            if GetConsoleMode(handle, &raw mut mode) != 0 {
                SetConsoleMode(handle, mode | ENABLE_VIRTUAL_TERMINAL_PROCESSING);
            }
        }
    }
}

/// Gives the command a console without a window, which the programs that it runs share instead of opening their own.
pub(super) fn detach(command: &mut Command) {
    command.creation_flags(CREATE_NO_WINDOW | CREATE_NEW_PROCESS_GROUP);
    // A child gets every inheritable handle, and would keep our pipes open. `Stdio::inherit` still works, by a copy.
    for handle in [io::stdin().as_raw_handle(), io::stdout().as_raw_handle(), io::stderr().as_raw_handle()] {
        // SAFETY: only a flag changes. The call fails for a handle that is not open.
        unsafe { SetHandleInformation(handle, HANDLE_FLAG_INHERIT, 0) };
    }
}

pub(super) fn set_max_retransmission_time(socket: &impl AsRawSocket, seconds: i32) -> io::Result<()> {
    let socket = SOCKET::try_from(socket.as_raw_socket()).map_err(io::Error::other)?;
    // SAFETY: the socket is open, and the value has four bytes.
    check((unsafe { setsockopt(socket, IPPROTO_TCP, TCP_MAXRT, (&raw const seconds).cast(), 4) } == 0).into())
}
