//! Edits keys in a user-maintained configuration file, preserving everything else.

use crate::{Config, Host, Override, field::FIELDS, parse::Checks};

impl Config {
    /// Returns `text` with the keys of `overrides` set to their values in this configuration.
    /// Returns `None` if that would change the meaning of the rest of the file.
    pub fn amend_text(&self, text: &str, overrides: &[Override], host: &Host) -> Option<String> {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        for Override { key, .. } in overrides {
            let field = FIELDS.iter().find(|field| field.key == *key)?;
            let (section, name) = field.split();
            set(&mut lines, section, name, &self.settings.get(field.key)?.value.to_toml());
        }
        let mut written = lines.join("\n");
        written.push('\n');
        // Line-based editing cannot handle multi-line values or other table syntax. Parse the
        // result again to detect any damage.
        let before = Self::parse_with(text, "", host, Checks::Keys)
            .ok()?
            .override_partial(overrides)
            .ok()?;
        let after = Self::parse_with(&written, "", host, Checks::Keys).ok()?;
        (before.render() == after.render()).then_some(written)
    }
}

/// Sets a key in its section, adding the section if it is missing.
fn set(lines: &mut Vec<String>, section: &str, name: &str, value: &str) {
    let line = format!("{name} = {value}");
    let header = |text: &str| {
        let text = text.split('#').next().unwrap_or_default().trim();
        text.starts_with('[').then(|| text.trim_matches(['[', ']']).trim().to_owned())
    };
    let Some(start) = lines.iter().position(|it| header(it).as_deref() == Some(section)) else {
        if lines.last().is_some_and(|last| !last.trim().is_empty()) {
            lines.push(String::new());
        }
        lines.extend([format!("[{section}]"), line]);
        return;
    };
    let rest = lines[start + 1..].iter();
    let end = rest.clone().position(|it| header(it).is_some()).unwrap_or(rest.len()) + start + 1;
    let is_set = |it: &String| it.split_once('=').is_some_and(|(key, _)| key.trim() == name);
    match lines[start + 1..end].iter().position(is_set) {
        Some(offset) => lines[start + 1 + offset] = line,
        None => lines.insert(start + 1, line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host() -> Host {
        Host { hostname: "h".to_owned(), home: "/root".into() }
    }

    fn written(text: &str, keys: &[(&str, &str)]) -> Option<String> {
        let keys = keys.iter().map(|(key, value)| Override {
            key: (*key).to_owned(),
            value: (*value).to_owned(),
            origin: "flag".to_owned(),
        });
        let keys: Vec<Override> = keys.collect();
        let config = Config::parse(text, "smr.toml", &host()).unwrap();
        config.override_with(&keys).unwrap().amend_text(text, &keys, &host())
    }

    #[test]
    fn keys_are_inserted_in_their_section_and_the_rest_is_preserved() {
        let name = [("node.name", "n1"), ("api.listen", "0.0.0.0:1443")];
        assert_eq!(
            written("", &name).unwrap(),
            "[node]\nname = \"n1\"\n\n[api]\nlisten = [\"0.0.0.0:1443\"]\n"
        );
        let text = "# ours\n[node] # who\nname = \"old\"\nlabels = { zone = \"a\" }\n\n[dns]\nenabled = false\n";
        assert_eq!(
            written(text, &name).unwrap(),
            "# ours\n[node] # who\nname = \"n1\"\nlabels = { zone = \"a\" }\n\n[dns]\nenabled = false\n\n\
             [api]\nlisten = [\"0.0.0.0:1443\"]\n"
        );
        let once = written(text, &name).unwrap();
        assert_eq!(written(&once, &name).unwrap(), once, "the same again changes nothing");
    }

    #[test]
    fn a_file_of_comments_gets_keys_below_its_headers() {
        let text = crate::init_text();
        let written = written(&text, &[("node.domains", "a.example.com,b.example.com")]).unwrap();
        assert!(written.contains("[node]\ndomains = [\"a.example.com\", \"b.example.com\"]\n"));
        assert_eq!(written.lines().count(), text.lines().count() + 1);
    }

    #[test]
    fn a_file_that_cannot_be_edited_line_by_line_is_left_alone() {
        let listen = [("api.listen", "0.0.0.0:1443")];
        assert_eq!(written("[api]\nlisten = [\n  \"127.0.0.1:1443\",\n]\n", &listen), None);
        assert_eq!(written("api = { listen = [\"127.0.0.1:1443\"] }\n", &listen), None);
        assert_eq!(written("api.listen = [\"127.0.0.1:1443\"]\n", &listen), None);
    }
}
