//! Chooses the binary for a host and uploads it. An interrupted upload is resumed.

use std::{
    io::Cursor,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use smr_cli_runtime::{error::Error, outcome::block_on, output::Printer};
use smr_ctl::upgrade::{Program, archive_name, download_release, find_programs, release_url};

use super::{cluster::Cluster, look::Host};
use crate::ssh::{Connection, SHORT_TIMEOUT, quote, with_output};

const INSTALLED: &str = "/usr/local/bin/smrmgr";
/// Where the binary runs from if the home directory is mounted `noexec`.
const EXECUTABLE_DIR: &str = "/usr/local/lib/smr-setup";
/// Long enough to send 40 MB at 100 kbit/s. SSH keepalives detect a dead connection much sooner,
/// after a minute.
const SEND_TIMEOUT: Duration = Duration::from_hours(1);

/// Where the binary for a host comes from.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// `--program`, or the running binary.
    Path(PathBuf),
    /// A node of the same architecture, by name.
    Node(String),
    /// The files of this client's release, at a URL and for an architecture.
    Release { url: String, arch: String },
}

impl Source {
    /// The running binary.
    pub(super) fn own() -> Self {
        Self::Path("/proc/self/exe".into())
    }
}

/// The binaries read so far, shared by the hosts of one command.
pub(super) struct Programs {
    known: Mutex<Vec<(Source, Vec<Program>)>>,
    printer: Printer,
}

impl Programs {
    pub(super) fn new(printer: Printer) -> Self {
        Self { known: Mutex::default(), printer }
    }

    /// Chooses the source of a binary for `arch`: `--program`, then the running binary if it
    /// `includes_node`, then a node, then the published release.
    pub(super) fn source(
        &self,
        arch: &str,
        given: Option<&Path>,
        includes_node: bool,
        cluster: Option<&Cluster>,
    ) -> Result<Source, Error> {
        if let Some(source) = given.map(|path| Source::Path(path.to_owned()))
            && self.read(&source, arch, None)?.is_some()
        {
            return Ok(source);
        }
        if includes_node && arch == std::env::consts::ARCH {
            return Ok(Source::own());
        }
        let node = cluster.map(|cluster| cluster.node_with_arch(arch)).transpose()?;
        let release = || Some(Source::Release { url: release_url()?, arch: arch.to_owned() });
        node.flatten().map(Source::Node).or_else(release).ok_or_else(|| no_program(arch))
    }

    pub(super) fn read(
        &self,
        source: &Source,
        arch: &str,
        cluster: Option<&Cluster>,
    ) -> Result<Option<Program>, Error> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if !known.iter().any(|(it, _)| it == source) {
            let programs = match (source, cluster) {
                (Source::Path(path), _) => find_programs(std::slice::from_ref(path))?,
                (Source::Node(node), Some(cluster)) => cluster.download_program(node)?,
                (Source::Node(_), None) => Vec::new(),
                (Source::Release { url, arch }, _) => {
                    vec![block_on(download_release(self.printer, url, arch))?]
                }
            };
            known.push((source.clone(), programs));
        }
        let mut programs = known.iter().filter(|(it, _)| it == source).flat_map(|it| &it.1);
        Ok(programs.find(|program| program.machine == arch).cloned())
    }
}

pub(super) fn no_program(arch: &str) -> Error {
    Error::machine(
        format!("no Linux binary of smr for the host's architecture, {arch}"),
        format!(
            "add `--program {}`, or the directory of a release; further hosts get the \
             binary from a node",
            archive_name(arch)
        ),
    )
}

/// Makes the binary available on the host, and returns its path there, or why it does not run.
pub(super) fn send(
    connection: &Connection,
    host: &Host,
    program: &Program,
) -> Result<Result<String, Error>, Error> {
    if host.installed == program.sha256 {
        return Ok(Ok(INSTALLED.to_owned()));
    }
    let dir = format!("{}/.cache/smr/{}", host.home, program.sha256);
    // A partial file from an earlier upload may be corrupt, so retry once from scratch after a
    // checksum mismatch.
    if !upload(connection, &dir, program)? && !upload(connection, &dir, program)? {
        let destination = &connection.machine().destination;
        let message = format!("the binary arrived damaged on `{destination}`");
        return Err(Error::machine(message, "check the host's disk and memory"));
    }
    let mut path = format!("{dir}/smrmgr");
    let try_out = |path: &str| format!("{} --version", quote(path));
    let mut output = connection.run(&try_out(&path), None, SHORT_TIMEOUT)?;
    if output.code == 126 {
        let copy = format!("{EXECUTABLE_DIR}/smrmgr");
        let script = format!("install -D -m 755 {} {copy} && {}", quote(&path), try_out(&copy));
        (output, path) = (connection.run_as_root(&script, SHORT_TIMEOUT)?, copy);
    }
    if output.code != 0 {
        let message = format!("the binary does not run on `{}`", connection.machine().destination);
        let hint = "specify the static binary of a release with `--program FILE|DIR`";
        return Ok(Err(with_output(message, &output.stderr, hint)));
    }
    Ok(Ok(path))
}

/// Uploads the part of the binary that the host lacks. Returns whether the checksum matches, and
/// removes the file if it does not.
fn upload(connection: &Connection, dir: &str, program: &Program) -> Result<bool, Error> {
    let enter = format!("umask 077; mkdir -p {0} && cd {0}", quote(dir));
    let script = format!("{enter} && touch smrmgr && wc -c < smrmgr && df -Pk . | tail -n 1");
    let state =
        connection.check("store the binary", connection.run(&script, None, SHORT_TIMEOUT)?)?;
    let (size, (present, free)) = (program.bytes.len(), parse_state(&state));
    let present = present.min(size);
    if present < size {
        check_room(&connection.machine().destination, dir, size, present, free)?;
        let rest = if present == 0 { "" } else { "the rest of " };
        connection.note(&format!("sending {rest}smr ({} MB)", megabytes(size - present)));
        let input = Box::new(Cursor::new(program.bytes.slice(present..)));
        let script = format!("{enter} && cat >> smrmgr");
        connection.check(
            "store the binary",
            connection.stream(&script, Some(input), SEND_TIMEOUT, &mut |_| {})?,
        )?;
    }
    let script = format!("{enter} && chmod 700 smrmgr && sha256sum smrmgr");
    let sum =
        connection.check("check the binary", connection.run(&script, None, SHORT_TIMEOUT)?)?;
    let is_intact = sum.starts_with(&program.sha256);
    if !is_intact {
        connection.run(&format!("{enter} && rm -f smrmgr"), None, SHORT_TIMEOUT)?;
    }
    Ok(is_intact)
}

/// Returns the size of the partial file and, if `df` reported it, the free space. Both are in
/// bytes.
fn parse_state(text: &str) -> (usize, Option<usize>) {
    let mut lines = text.lines();
    let present = lines.next().and_then(|line| line.trim().parse().ok()).unwrap_or(0);
    let free = lines.next().and_then(|line| line.split_whitespace().nth(3)?.parse::<usize>().ok());
    (present, free.map(|kibibytes| kibibytes.saturating_mul(1024)))
}

/// Checks that there is disk space for two copies of the binary, because installing it makes a
/// copy.
fn check_room(
    destination: &str,
    dir: &str,
    size: usize,
    present: usize,
    free: Option<usize>,
) -> Result<(), Error> {
    let missing = (2 * size - present).saturating_sub(free.unwrap_or(usize::MAX));
    if missing == 0 {
        return Ok(());
    }
    let parent = dir.rsplit_once('/').map_or(dir, |(parent, _)| parent);
    Err(Error::machine(
        format!("no room for the binary in `{parent}` on `{destination}`"),
        format!("free {} MB there, then run the same command again", megabytes(missing)),
    ))
}

fn megabytes(bytes: usize) -> usize {
    bytes.div_ceil(1_000_000)
}

/// Removes the copies of the binary that [`send`] made, including those of an interrupted run.
/// Errors are ignored, because the copies are only a cache.
pub(super) fn remove_copies(connection: &Connection, host: &Host, program: &Program) {
    let (cache, sum) = (quote(&format!("{}/.cache/smr", host.home)), &program.sha256);
    let script =
        format!("rm -f {cache}/{sum}/smrmgr; rmdir {cache}/{sum} {cache}; [ -d {EXECUTABLE_DIR} ]");
    if connection.run(&script, None, SHORT_TIMEOUT).is_ok_and(|output| output.code == 0) {
        let script = format!("rm -f {EXECUTABLE_DIR}/smrmgr; rmdir {EXECUTABLE_DIR}");
        let _ = connection.run_as_root(&script, SHORT_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_little_room_for_the_binary_says_how_much_is_missing() {
        let (present, free) = parse_state("10000000\n/dev/sda1 900000 1 48828 99% /home\n");
        let check = |free| check_room("h", "/root/.cache/smr/ab", 38_000_000, present, free);
        assert_eq!(
            check(free).unwrap_err().report(),
            "error: no room for the binary in `/root/.cache/smr` on `h`\n\
             hint: free 17 MB there, then run the same command again\n"
        );
        assert!(check(Some(66_000_000)).is_ok() && check(None).is_ok());
    }

    #[test]
    fn only_a_binary_with_a_node_of_the_same_architecture_sends_itself() {
        let programs = Programs::new(Printer::new(Default::default()));
        let source = |arch, includes_node| programs.source(arch, None, includes_node, None);
        assert!(source(std::env::consts::ARCH, true).is_ok());
        assert!(source("other", true).is_err());
        for (arch, file) in [("x86_64", "-linux-amd64.tar.gz"), ("aarch64", "-linux-arm64.tar.gz")]
        {
            let report = source(arch, false).err().unwrap().report();
            assert!(report.contains("`--program smr-") && report.contains(file), "{report}");
        }
    }
}
