//! What all tests share: the one way to [`skip`], and the [`seed`] and [`size`] of generated work.
//!
//! This is apart from `smr-integration`, so that a change of the harness does not rebuild the tests
//! of every crate.

use std::{
    env,
    fmt::Display,
    fs,
    io::Write as _,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

/// Reports that the calling test cannot run on this machine. The test returns afterwards.
///
/// Rust's test runners would count it as passed, so it is also appended to the file `SMR_SKIPS`, from
/// which `cargo xtask test` corrects the totals.
///
/// # Panics
/// With `SMR_LAB=required`.
#[expect(clippy::print_stderr, reason = "a skipped test says why")]
#[track_caller]
pub fn skip(reason: impl Display) {
    assert!(env::var_os("SMR_LAB").is_none_or(|value| value != "required"), "cannot run: {reason}");
    eprintln!("skipped: {reason}");
    let Some(path) = env::var_os("SMR_SKIPS") else { return };
    let [binary, test] =
        ["NEXTEST_BINARY_ID", "NEXTEST_TEST_NAME"].map(|name| env::var(name).unwrap_or_default());
    // One write, because other tests append at the same time.
    let line = format!("{binary} {test}\t{}\n", reason.to_string().replace('\n', " "));
    let file = fs::File::options().append(true).open(path);
    file.and_then(|mut file| file.write_all(line.as_bytes())).expect("xtask has created the file");
}

/// Returns the value, or [skips](skip) the test with the error as the reason.
pub fn require<T>(result: Result<T, impl Display>) -> Option<T> {
    result.map_err(|error| skip(format_args!("{error:#}"))).ok()
}

/// Returns whether all these programs are installed, and [skips](skip) the test otherwise.
pub fn require_programs(programs: &[&str]) -> bool {
    let missing = programs.iter().find(|program| find_program(program).is_none());
    missing.inspect(|program| skip(format_args!("needs `{program}`"))).is_none()
}

/// Returns whether the test may create namespaces and mounts, and [skips](skip) it otherwise. Root in
/// an unprivileged container may not.
pub fn require_root() -> bool {
    const CAP_NET_ADMIN_AND_SYS_ADMIN: u64 = 1 << 12 | 1 << 21;
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let digits = status.lines().find_map(|line| line.strip_prefix("CapEff:")).unwrap_or_default();
    let capabilities = u64::from_str_radix(digits.trim(), 16).unwrap_or_default();
    let is_privileged = capabilities & CAP_NET_ADMIN_AND_SYS_ADMIN == CAP_NET_ADMIN_AND_SYS_ADMIN;
    if !is_privileged {
        skip("needs root");
    }
    is_privileged
}

/// Returns whether this process runs as root.
pub fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
}

/// Returns the directory for downloads and builds: `$SMR_CACHE`, or `~/.cache/smr`.
pub fn cache_dir() -> PathBuf {
    if let Some(dir) = env::var_os("SMR_CACHE") {
        return dir.into();
    }
    let home = env::var_os("HOME").unwrap_or_else(|| "/tmp".into());
    Path::new(&home).join(".cache/smr")
}

/// Returns the directory of the servers that `cargo xtask prepare` unpacks instead of installing.
pub fn servers_dir() -> PathBuf {
    cache_dir().join("servers")
}

/// Looks for a program among the unpacked servers, on `PATH`, and in the `sbin` directories. An
/// absolute path only has to exist.
pub fn find_program(program: &str) -> Option<PathBuf> {
    let mut folders = vec![servers_dir()];
    folders.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    folders.extend(["/usr/sbin", "/sbin"].map(PathBuf::from));

    folders.into_iter().map(|folder| folder.join(program)).find(|file| file.exists())
}

/// Returns the path of a server, which is usually not on `PATH`. A missing one fails to start.
pub fn server(program: &str) -> String {
    let path = find_program(program).unwrap_or_else(|| servers_dir().join(program));
    path.display().to_string()
}

/// Returns the first seed for generated input: 1, unless `cargo xtask explore` has set `SMR_SEED`.
pub fn seed() -> u64 {
    env::var("SMR_SEED").map_or(1, |text| text.parse().expect("`SMR_SEED` is a number"))
}

/// Returns `small`, unless `cargo xtask explore` has set `SMR_SIZE=full`.
pub fn size<T>(small: T, full: T) -> T {
    if env::var_os("SMR_SIZE").is_some_and(|value| value == "full") { full } else { small }
}
