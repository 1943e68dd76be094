//! Writes the `install.sh` of a release, from `packaging/install.sh`.

use anyhow::{Result, ensure};

const TEMPLATE: &str = include_str!("../../packaging/install.sh");

/// Returns the URL without a final slash, if a shell and a download can use it as it is.
pub(crate) fn checked_url(url: &str) -> Result<&str> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._~:/%+@[]".contains(it);
    ensure!(
        (url.starts_with("https://") || url.starts_with("http://")) && url.chars().all(is_plain),
        "`{url}` is not the URL of a directory; write it as `https://HOST/PATH`"
    );
    Ok(url.trim_end_matches('/'))
}

/// Returns the script. It contains the checksums of the programs among `sums`, the lines of `sha256sum`.
pub(crate) fn render(url: &str, version: &str, sums: &str) -> String {
    let programs =
        sums.lines().filter(|it| it.ends_with(".tar.gz") || it.ends_with("-macos-arm64"));
    TEMPLATE
        .replace("@URL@", url)
        .replace("@VERSION@", version)
        .replace("@SUMS@", &programs.collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_url_gets_into_the_script() {
        assert_eq!(checked_url("https://a.test/v0.6.0/").unwrap(), "https://a.test/v0.6.0");
        for url in ["a.test", "https://a.test/'; reboot", "https://a.test/?file=", "file:///srv"] {
            assert!(checked_url(url).is_err(), "{url}");
        }
    }
}
