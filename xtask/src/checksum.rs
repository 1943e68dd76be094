//! SHA-256 of files.

use std::{path::Path, process::Command};

use anyhow::{Context as _, Result};

use crate::run::output;

/// Returns a file's SHA-256 in hex. Uses `sha256sum`, which is many times faster than a debug
/// build.
pub(crate) fn sha256(file: &Path) -> Result<String> {
    // Read from stdin, because a backslash in the file name changes the output format.
    let message = output(Command::new("sh").args(["-c", "exec sha256sum <\"$0\""]).arg(file))?;
    let sum = message.split_whitespace().next().context("`sha256sum` answers nothing")?;
    Ok(sum.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_text_has_its_known_checksum() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a \\ b");
        std::fs::write(&file, "abc").unwrap();
        let sum = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(sha256(&file).unwrap(), sum);
        assert!(sha256(&folder.path().join("none")).is_err());
    }
}
