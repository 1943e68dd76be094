//! Downloads the Linux binaries of the release that this client belongs to.

use std::time::Duration;

use ring::digest::{SHA256, digest};
use smr_cli_runtime::{error::Error, output::Printer};
use smr_client::{MAX_PROGRAM_BYTES, fetch_file, fetch_text};

use super::programs::{Program, from_archive};

const SUMS_TIMEOUT: Duration = Duration::from_mins(1);
/// Long enough for a release at 100 kbit/s. A download that stalls ends much sooner.
const ARCHIVE_TIMEOUT: Duration = Duration::from_hours(1);

/// Returns the URL of the directory with this release's files: that of a mirror in `SMR_RELEASE_URL`, or
/// the one that the release was built with.
pub fn release_url() -> Option<String> {
    let built_in = option_env!("SMR_RELEASE_URL").map(str::to_owned);
    let url = std::env::var("SMR_RELEASE_URL").ok().or(built_in)?;
    Some(url.trim_end_matches('/').to_owned()).filter(|url| !url.is_empty())
}

/// Returns the name of this release's archive for an architecture, as `uname -m` calls it.
pub fn archive_name(machine: &str) -> String {
    let architecture = smr_model::platform_arch(machine);
    format!("smr-{}-linux-{architecture}.tar.gz", smr_wire::program_version())
}

/// Downloads the binary for an architecture, and verifies its checksum.
pub async fn download_release(
    printer: Printer,
    url: &str,
    machine: &str,
) -> Result<Program, Error> {
    let name = archive_name(machine);
    let sums = fetch_text(&format!("{url}/SHA256SUMS"), SUMS_TIMEOUT).await?;
    let expected = checksum_of(&sums, &name).ok_or_else(|| {
        Error::machine(
            format!("the release at `{url}` has no `{name}`"),
            "set `SMR_RELEASE_URL` to the files of this version, or name a binary for that architecture",
        )
    })?;

    let source = format!("{url}/{name}");
    printer.note(format_args!("downloading {source}"));
    let archive = fetch_file(&source, ARCHIVE_TIMEOUT, MAX_PROGRAM_BYTES).await?;
    if hex::encode(digest(&SHA256, &archive)) != expected {
        return Err(Error::machine(
            format!("`{source}` does not match its checksum"),
            "the download is damaged, and was not used; run the command again",
        ));
    }
    from_archive(source.as_ref(), &archive)
}

/// Finds a file in the output of `sha256sum`.
fn checksum_of<'s>(sums: &'s str, name: &str) -> Option<&'s str> {
    let mut lines = sums.lines().filter_map(|line| line.split_once("  "));
    lines.find(|(_, file)| *file == name).map(|(sum, _)| sum)
}

/// Returns whether a version is later than another, whatever follows their three numbers.
pub(super) fn is_later(version: &str, than: &str) -> bool {
    let numbers = |text: &str| -> Vec<u64> {
        text.split(['.', '-', '+']).take(3).map_while(|it| it.parse().ok()).collect()
    };
    numbers(version) > numbers(than)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        assert!(is_later("0.10.0", "0.6.1") && is_later("0.6.1-rack.7", "0.6.0"));
        assert!(!is_later("0.6.0-next", "0.6.0") && !is_later("0.1.0", "0.6.0"));
    }
}
