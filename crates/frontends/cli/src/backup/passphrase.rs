//! Reads passphrases from a file, standard input or a hidden prompt.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, IsTerminal as _, Read},
    path::Path,
};

use smr_cli_runtime::{args::PassphraseArg, error::Error, prompt};
use smr_model::decode_text;
use smr_pki::SecretString;

/// Maximum length of the first line. Anything longer is probably the wrong file.
const MAX_LENGTH: u64 = 4096;

/// Reads the passphrase from `--passphrase-file`. Returns `None` if that is not set.
pub(super) fn from_arg(arg: &PassphraseArg) -> Result<Option<SecretString>, Error> {
    let Some(path) = &arg.passphrase_file else { return Ok(None) };
    let read_failed = |source| Error::Read { path: path.clone(), source };
    let text = if path == Path::new("-") {
        first_line(io::stdin().lock()).map_err(read_failed)?
    } else {
        let mut bytes = Vec::new();
        let file = File::open(path).map_err(read_failed)?;
        file.take(MAX_LENGTH).read_to_end(&mut bytes).map_err(read_failed)?;
        let text = decode(bytes).map_err(read_failed)?;
        text.lines().next().unwrap_or_default().to_owned()
    };
    if text.is_empty() {
        return Err(Error::usage(
            format!("no passphrase on the first line of `{}`", path.display()),
            "generate one with `openssl rand -base64 24 > FILE`",
        ));
    }
    Ok(Some(SecretString::from(text)))
}

/// Returns whether a terminal is available for prompting.
pub(super) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prompts without echo. An empty answer means no passphrase.
pub(super) fn ask(question: &str) -> Result<SecretString, Error> {
    let failed = |source| Error::Terminal { what: "the terminal", source };
    let terminal = prompt::terminal().map_err(failed)?;
    let line = prompt::ask(&terminal, &format!("{question}: "), true, |from| first_line(from));
    Ok(SecretString::from(line.map_err(failed)?))
}

fn first_line(from: impl Read) -> io::Result<String> {
    let mut line = Vec::new();
    BufReader::new(from.take(MAX_LENGTH)).read_until(b'\n', &mut line)?;
    let mut line = decode(line)?;
    line.truncate(line.trim_end_matches('\n').len());
    Ok(line)
}

/// Decodes text, so that the file's encoding and byte-order mark do not affect the passphrase.
fn decode(mut bytes: Vec<u8>) -> io::Result<String> {
    // Drop everything after the first line, which may be invalid or truncated. Skip this for
    // UTF-16, where a newline is not a single byte.
    if !bytes.contains(&0) {
        let end = bytes.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
        bytes.truncate(end.unwrap_or(bytes.len()));
    }
    decode_text(bytes).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

#[cfg(test)]
mod tests {
    use smr_pki::ExposeSecret as _;

    use super::*;

    #[test]
    fn a_passphrase_is_the_first_line_of_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("p");
        let arg = PassphraseArg { passphrase_file: Some(path.clone()) };
        std::fs::write(&path, "correct horse \r\nsecond").unwrap();
        assert_eq!(from_arg(&arg).unwrap().unwrap().expose_secret(), "correct horse ");
        for text in ["\u{feff}correct horse\r\nsecond \u{e9}", "\u{feff}correct horse"] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(from_arg(&arg).unwrap().unwrap().expose_secret(), "correct horse");
            let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            std::fs::write(&path, wide).unwrap();
            assert_eq!(from_arg(&arg).unwrap().unwrap().expose_secret(), "correct horse");
        }
        std::fs::write(&path, "\n").unwrap();
        assert_eq!(from_arg(&arg).unwrap_err().exit_code(), 2);
        std::fs::remove_file(&path).unwrap();
        assert!(matches!(from_arg(&arg), Err(Error::Read { .. })));
        assert!(from_arg(&PassphraseArg { passphrase_file: None }).unwrap().is_none());
    }
}
