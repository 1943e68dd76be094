//! The licence texts that must be distributed with the binary.

use std::{collections::BTreeMap, fmt::Write as _, fs, path::Path};

use anyhow::{Context as _, Result, bail};

use crate::{dependencies::Package, paths::root};

/// Name of the file that holds the output of [`third_party`].
pub(crate) const THIRD_PARTY: &str = "THIRD-PARTY-LICENSES.txt";

/// Directory of licence texts (`NAME.txt`) for packages that are published without one.
const ADDED: &str = "packaging/licences";

/// Uppercase name prefixes of licence files.
const TEXTS: &[&str] = &["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "UNLICENSE"];

/// The copyright and licence files of the statically linked C library.
const C_LIBRARY: &[&str] =
    &["/usr/share/doc/libc6/copyright", "/usr/share/common-licenses/LGPL-2.1"];

/// smr's own licence, which many dependencies also offer.
const OWN: &str = "Apache-2.0";

/// C libraries bundled in packages, as package, title and licence file.
const INSIDE: [(&str, &str, &str); 1] = [(
    "libgit2-sys",
    "libgit2 (GPL-2.0-only, with permission to link it into any program)",
    "libgit2/COPYING",
)];

/// Returns all third-party licence texts and notices, without duplicates.
pub(crate) fn third_party(packages: &[Package]) -> Result<String> {
    let mut shared = String::new();
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in packages.iter().filter(|package| !package.is_own) {
        let title = format!("{} {} ({})", package.name, package.version, package.licence);
        let is_shared = offers_licence(&package.licence, OWN);
        let begin: &[&str] = if is_shared { &["NOTICE"] } else { TEXTS };
        let mut found = texts_in(&package.folder, begin)?;
        if is_shared {
            let place = package.repository.as_deref().unwrap_or("crates.io");
            writeln!(shared, "{title}, {place}")?;
        } else if found.is_empty() {
            let added = root().join(ADDED).join(format!("{}.txt", package.name));
            let text = fs::read_to_string(&added).with_context(|| {
                format!(
                    "{title} comes without the text of its licence; put it into `{}`",
                    added.display()
                )
            })?;
            found.push(text);
        }
        if let Some((_, title, file)) = INSIDE.iter().find(|(name, ..)| *name == package.name) {
            let file = package.folder.join(file);
            let text =
                fs::read_to_string(&file).with_context(|| format!("read `{}`", file.display()))?;
            texts.entry(text).or_default().push((*title).to_owned());
        }
        for text in found {
            texts.entry(text).or_default().push(title.clone());
        }
    }
    let mut all = format!(
        "The program contains the Rust standard library and these packages under the Apache License 2.0, \
         the text of which is in the file LICENSE:\n\n{shared}"
    );
    for (text, titles) in &texts {
        write_text(&mut all, &titles.join("\n"), text);
    }
    for library in ["CodeMirror", "uPlot"] {
        let text = fs::read_to_string(root().join(ADDED).join(format!("{library}.txt")))?;
        write_text(&mut all, &format!("{library} (MIT)"), &text);
    }
    for file in C_LIBRARY {
        let text = fs::read_to_string(file).with_context(|| {
            format!("the licence of the C library is read from `{file}`, which Debian has")
        })?;
        write_text(&mut all, "GNU C Library (LGPL-2.1-or-later)", &text);
    }
    Ok(all)
}

fn write_text(all: &mut String, title: &str, text: &str) {
    let line = "-".repeat(80);
    let _ = write!(all, "\n{line}\n{title}\n{line}\n\n{}\n", text.trim_matches('\n'));
}

/// Returns whether an SPDX expression offers `licence` for the whole package.
fn offers_licence(expression: &str, licence: &str) -> bool {
    !expression.contains(" AND ") && expression.split(" OR ").any(|offer| offer.trim() == licence)
}

/// Reads a directory's files whose names start with one of `begin`, sorted and with Unix line
/// endings.
fn texts_in(folder: &Path, begin: &[&str]) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let entries = fs::read_dir(folder).with_context(|| format!("read `{}`", folder.display()))?;
    for entry in entries {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
        if path.is_file() && begin.iter().any(|begin| name.starts_with(begin)) {
            found.push(path);
        }
    }
    found.sort();
    found
        .iter()
        .map(|path| match fs::read(path) {
            Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).replace("\r\n", "\n")),
            Err(error) => bail!("read `{}`: {error}", path.display()),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        dependencies,
        program::{AMD64, ARM64},
    };

    #[test]
    fn an_or_alternative_counts_and_an_and_term_does_not() {
        assert!(offers_licence("MIT OR Apache-2.0", OWN));
        assert!(offers_licence("Apache-2.0", OWN));
        assert!(!offers_licence("Apache-2.0 AND ISC", OWN));
        assert!(!offers_licence("(MIT OR Apache-2.0) AND Unicode-3.0", OWN));
        assert!(!offers_licence("Apache-2.0 WITH LLVM-exception OR MIT", OWN));
    }

    #[test]
    fn every_dependency_has_its_licence_text() {
        let packages = dependencies::smr_packages(&[AMD64, ARM64]).unwrap();
        let text = third_party(&packages).unwrap();
        assert!(text.contains("Cloudflare, Inc."), "a text that was added");
        assert!(text.contains("\nring 0."), "a text of the package");
        assert!(text.contains("GNU LESSER GENERAL PUBLIC LICENSE"));
        for package in packages.iter().filter(|package| !package.is_own) {
            assert!(text.contains(&format!("\n{} {} (", package.name, package.version)));
            assert!(!package.licence.is_empty(), "{} says no licence", package.name);
        }
    }
}
