//! A seeded generator of small valid Compose projects, following `grammar.txt`.

use std::{collections::BTreeMap, ops::Range};

use smr_integration::compose::Version;

struct Generator {
    /// The alternatives of each rule.
    rules: BTreeMap<&'static str, Vec<&'static str>>,
    /// The rules that are fields of a service.
    fields: Vec<&'static str>,
    state: u64,
}

impl Generator {
    fn new(version: Version) -> Self {
        let mut rules: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let lines = include_str!("grammar.txt").lines();
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if line.starts_with('+') && version == Version::Older {
                continue;
            }
            let (names, alternatives) = line.trim_start_matches('+').split_once(" = ").unwrap();
            for name in names.split(' ') {
                rules.entry(name).or_default().extend(alternatives.split(" | "));
            }
        }
        let fields =
            rules.keys().copied().filter(|it| it.starts_with(char::is_lowercase)).collect();
        Self { rules, fields, state: 0 }
    }

    /// Returns a number below `end`. Uses SplitMix64, so consecutive seeds give unrelated projects.
    fn below(&mut self, end: usize) -> usize {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }

    fn expand(&mut self, rule: &str) -> String {
        let index = self.below(self.rules[rule].len());
        let parts = self.rules[rule][index].split('%').enumerate();
        let expand = |(index, part): (usize, &str)| match part {
            _ if index % 2 == 0 => part.to_owned(),
            "" => String::new(),
            "NL" => "\n".to_owned(),
            rule => self.expand(rule),
        };
        parts.map(expand).collect()
    }

    /// Generates a service with most of these fields, each tagged according to the rule `tag`.
    fn service(&mut self, name: &str, first_line: &str, fields: &[&str], tag: &str) -> String {
        let mut text = format!("  {name}:\n    {first_line}\n");
        for field in fields {
            if self.below(4) > 0 {
                let value = self.expand(field);
                // A tagged null is an intended difference.
                let tag = if value == "null" { String::new() } else { self.expand(tag) };
                text += &format!("    {field}: {tag}{value}\n");
            }
        }
        text
    }

    /// Generates the parts of one project, each with its section or file.
    fn project(&mut self) -> Vec<(&'static str, String)> {
        // All layers draw from the same few fields, so that they have something to merge.
        let mut fields =
            vec![["command", "environment", "env_file", "ports", "volumes"][self.below(5)]];
        for _ in 0..4 {
            let index = self.below(self.fields.len());
            fields.push(self.fields[index]);
        }
        fields.sort_unstable();
        fields.dedup();
        let mut parts = Vec::new();
        let mut first_line = "image: web";
        if self.below(4) == 0 {
            parts.push((SERVICES, self.service("base@", "image: base", &fields, "NO_TAG")));
            first_line = "extends: {service: base@}";
        }
        parts.push((SERVICES, self.service("Web_@", first_line, &fields, "NO_TAG")));
        if self.below(2) == 0 {
            parts.push((OVERRIDE, self.service("Web_@", "image: web:2", &fields, "TAG")));
        }
        for (mention, section, rule) in [
            ("db@", SERVICES, "DB"),
            ("data@", "volumes:", "VOLUME"),
            ("Net@", "networks:", "NETWORK"),
            ("key@", "secrets:", "SECRET"),
            ("site@", "configs:", "CONFIG"),
        ] {
            if parts.iter().any(|(_, text)| text.contains(mention)) {
                parts.push((section, format!("  {mention}: {}\n", self.expand(rule))));
            }
        }
        if fields.contains(&"env_file") {
            parts.push(("=== a@.env", self.expand("FIRST_ENV_FILE")));
            parts.push(("=== b@.env", self.expand("SECOND_ENV_FILE")));
        }
        parts.push(("=== .env", self.expand("DOTENV")));
        parts
    }
}

const SERVICES: &str = "services:";
const OVERRIDE: &str = "=== compose.override.yaml\nservices:";

/// Generates the projects of these seeds as one set of files. All names contain the seed, so the
/// projects do not interfere.
pub(crate) fn projects(seeds: Range<u64>, version: Version) -> String {
    let mut generator = Generator::new(version);
    let mut sections: BTreeMap<String, String> = BTreeMap::new();
    for seed in seeds {
        generator.state = seed;
        let number = |text: &str| text.replace('@', &seed.to_string());
        for (section, text) in generator.project() {
            sections.entry(number(section)).or_default().push_str(&number(&text));
        }
    }
    // In reverse order the sections of `compose.yaml` come before the other files.
    let head = generator.expand("HEAD") + "\n";
    sections.iter().rev().fold(head, |all, (section, text)| all + section + "\n" + text)
}
