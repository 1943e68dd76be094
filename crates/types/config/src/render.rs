//! Renders the effective configuration and a starter file as TOML.

use crate::{
    Config,
    field::{Default, FIELDS, Field},
    section::SECTIONS,
    setting::Origin,
};

const COMMENT_WIDTH: usize = 96;

impl Config {
    /// Renders every key with its effective value and description. Keys without a value are
    /// commented out.
    pub fn render_defaults(&self) -> String {
        let mut text = String::new();
        for section in SECTIONS {
            header(&mut text, section.doc, section.key);
            for field in fields_of(section.key) {
                comment(&mut text, field.doc);
                let name = field.split().1;
                match self.settings.get(field.key) {
                    Some(setting) => {
                        text.push_str(&format!("{name} = {}\n", setting.value.to_toml()));
                    }
                    None => text.push_str(&format!("# {name} = {}\n", field.example)),
                }
            }
        }
        text
    }

    /// Renders only the keys that were set by the file or by an override.
    pub fn render(&self) -> String {
        let mut text = String::new();
        for section in SECTIONS {
            let set: Vec<String> = fields_of(section.key)
                .filter_map(|field| {
                    let setting = self.settings.get(field.key)?;
                    (setting.origin != Origin::Default)
                        .then(|| format!("{} = {}\n", field.split().1, setting.value.to_toml()))
                })
                .collect();
            if !set.is_empty() {
                if !text.is_empty() {
                    text.push('\n');
                }
                text.push_str(&format!("[{}]\n{}", section.key, set.concat()));
            }
        }
        text
    }
}

/// Renders a starter file in which every key is commented out, with its default or an example.
pub fn init_text() -> String {
    let mut text =
        "# Configuration of smr. Every key has a default; an empty file is a node that is \
                    reachable\n# from this machine only. Check changes with `smr config check`.\n"
            .to_owned();
    for section in SECTIONS {
        header(&mut text, section.doc, section.key);
        for field in fields_of(section.key) {
            comment(&mut text, field.doc);
            let value = match field.default {
                Default::Literal(default) => default,
                Default::Unset | Default::Hostname | Default::ContextsDir => field.example,
            };
            text.push_str(&format!("# {} = {value}\n", field.split().1));
        }
    }
    text
}

pub(crate) fn fields_of(section: &str) -> impl Iterator<Item = &'static Field> {
    FIELDS.iter().filter(move |field| field.split().0 == section)
}

fn header(text: &mut String, doc: &str, key: &str) {
    if !text.is_empty() {
        text.push('\n');
    }
    comment(text, doc);
    text.push_str(&format!("[{key}]\n"));
}

/// Appends `doc` as comment lines of at most `COMMENT_WIDTH` characters.
fn comment(text: &mut String, doc: &str) {
    let mut line = String::from("#");
    for word in doc.split_whitespace() {
        if line.len() + 1 + word.len() > COMMENT_WIDTH {
            text.push_str(&line);
            text.push('\n');
            line = String::from("#");
        }
        line.push(' ');
        line.push_str(word);
    }
    text.push_str(&line);
    text.push('\n');
}
