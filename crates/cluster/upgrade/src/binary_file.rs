//! File operations on the running binary and the new and previous ones next to it.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, Read as _},
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use ring::digest::{Context, SHA256};
use rustix::fs::{Access, access};

/// Timeout for a binary to print its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the path of the running binary, even if the file has since been replaced.
pub(crate) fn current_binary_path() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    Ok(match path.as_os_str().as_bytes().strip_suffix(b" (deleted)") {
        Some(name) => OsStr::from_bytes(name).into(),
        None => path,
    })
}

/// Returns `path` with `suffix` appended to its file name.
pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name: OsString = path.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    path.with_file_name(name)
}

/// Returns the reason the node cannot replace the binary at this path, if any.
pub(crate) fn replacement_blocker(binary: &Path) -> Option<String> {
    let path = binary.display();
    if binary.starts_with("/nix/store") {
        return Some(format!(
            "its binary, `{path}`, is in the read-only Nix store; set the version in the machine's configuration and \
             switch to it"
        ));
    }
    let dir = binary.parent().unwrap_or(Path::new("/"));
    let why = access(dir, Access::WRITE_OK | Access::EXEC_OK).err()?;
    Some(format!(
        "its binary, `{path}`, is in a directory that the node cannot write to: {}",
        io::Error::from(why)
    ))
}

/// Returns the SHA-256 of a file.
pub(crate) fn sha256_of(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let (mut digest, mut buffer) = (Context::new(&SHA256), vec![0; 1 << 16]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(digest.finish())),
            length => digest.update(&buffer[..length]),
        }
    }
}

/// Checks that `head` is an ELF header with the same class, byte order and machine as the binary
/// `own`.
pub(crate) fn check_machine(head: &[u8; 20], own: &Path) -> Result<(), String> {
    if !head.starts_with(b"\x7fELF") {
        return Err("it is not a Linux executable".to_owned());
    }
    let mut own_head = [0; 20];
    File::open(own)
        .and_then(|mut file| file.read_exact(&mut own_head))
        .map_err(|error| format!("cannot read the running binary for comparison: {error}"))?;
    // Class and byte order, then the machine.
    let kind = |head: &[u8; 20]| (head[4], head[5], [head[18], head[19]]);
    if kind(head) == kind(&own_head) {
        return Ok(());
    }
    Err(format!("it is not built for this machine's architecture, {}", std::env::consts::ARCH))
}

/// Copies the permissions of `other` to `file`.
pub(crate) fn copy_permissions(file: &Path, other: &Path) -> io::Result<()> {
    fs::set_permissions(file, fs::metadata(other)?.permissions())
}

/// Runs a binary to read its version, which shows that it is smr and works on this host.
pub(crate) async fn version(program: &Path) -> Result<String, String> {
    let mut command = tokio::process::Command::new(program);
    command.args(["version", "--client"]).env_clear().stdin(Stdio::null()).kill_on_drop(true);
    let mut tries = 0;
    let output = loop {
        match tokio::time::timeout(VERSION_TIMEOUT, command.output()).await {
            Err(_) => return Err("`version --client` timed out".to_owned()),
            // Another thread forked while the file was open for writing; retry.
            Ok(Err(error)) if error.kind() == io::ErrorKind::ExecutableFileBusy && tries < 20 => {
                tries += 1;
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Ok(Err(error)) => return Err(error.to_string()),
            Ok(Ok(output)) => break output,
        }
    };
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().next().unwrap_or_default().trim();
    let version = version.strip_prefix('v').filter(|rest| {
        rest.split('.').count() >= 3 && rest.starts_with(|c: char| c.is_ascii_digit())
    });
    match version {
        Some(version) if output.status.success() => Ok(version.to_owned()),
        _ => Err(format!("`version --client` ended with {}", output.status)),
    }
}

/// Atomically replaces `binary` with `new` and keeps the previous file as `previous`.
pub(crate) fn replace(new: &Path, binary: &Path, previous: &Path) -> io::Result<()> {
    // Link instead of renaming, so that `binary` exists at all times.
    match fs::remove_file(previous) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    fs::hard_link(binary, previous).or_else(|_| fs::copy(binary, previous).map(drop))?;
    fs::rename(new, binary)?;
    sync_dir(binary)
}

/// Restores `previous` to `binary`.
pub(crate) fn restore_previous(binary: &Path, previous: &Path) -> io::Result<()> {
    fs::rename(previous, binary)?;
    sync_dir(binary)
}

/// Syncs the directory, so that a rename survives a power loss.
fn sync_dir(file: &Path) -> io::Result<()> {
    File::open(file.parent().unwrap_or(Path::new("/")))?.sync_all()
}
