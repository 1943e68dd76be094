//! Parsing of `--name VALUE` options.

use anyhow::{Result, bail};

/// Returns the values of `names` in order, with `None` for absent ones.
pub(crate) fn parse<const N: usize>(
    words: &[&str],
    names: [&str; N],
) -> Result<[Option<String>; N]> {
    let mut values = [const { None }; N];
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let Some(place) = names.iter().position(|name| name == word) else {
            bail!("no option `{word}`; there are {}", names.map(|n| format!("`{n}`")).join(", "));
        };
        let Some(value) = words.next().filter(|value| !value.is_empty()) else {
            bail!("`{word}` needs a value");
        };
        if values[place].replace((*value).to_owned()).is_some() {
            bail!("`{word}` is given twice");
        }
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
