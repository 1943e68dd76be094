//! Parsing of `--name VALUE` options.

use anyhow::{Result, bail};

/// Returns the values of `names` in order, with `None` for absent ones.
pub(crate) fn parse<const N: usize>(
    words: &[&str],
    names: [&str; N],
) -> Result<[Option<String>; N]> {
    let values = parse_repeated(words, names)?;
    if let Some((name, _)) = names.iter().zip(&values).find(|(_, values)| values.len() > 1) {
        bail!("`{name}` is given twice");
    }
    Ok(values.map(|mut values| values.pop()))
}

/// Like [`parse`], for options that may be repeated.
pub(crate) fn parse_repeated<const N: usize>(
    words: &[&str],
    names: [&str; N],
) -> Result<[Vec<String>; N]> {
    let mut values = [const { Vec::new() }; N];
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let Some(place) = names.iter().position(|name| name == word) else {
            bail!("no option `{word}`; there are {}", names.map(|n| format!("`{n}`")).join(", "));
        };
        let Some(value) = words.next().filter(|value| !value.is_empty()) else {
            bail!("`{word}` needs a value");
        };
        values[place].push((*value).to_owned());
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_in_any_order_and_errors_are_named() {
        let names = ["--program", "--out"];
        let parsed = parse(&["--out", "b", "--program", "a"], names).unwrap();
        assert_eq!(parsed, [Some("a".to_owned()), Some("b".to_owned())]);
        assert_eq!(parse(&[], names).unwrap(), [None, None]);
        let refused = |words: &[&str]| parse(words, names).unwrap_err().to_string();
        assert_eq!(refused(&["--uot", "b"]), "no option `--uot`; there are `--program`, `--out`");
        assert_eq!(refused(&["--out"]), "`--out` needs a value");
        assert_eq!(refused(&["--out", "a", "--out", "b"]), "`--out` is given twice");
    }
}
