//! `cargo xtask tidy`: checks the rules in ARCHITECTURE.md that the compiler cannot. It also runs
//! as a test.

mod arrows;
mod ceilings;
mod circles;
mod client;
pub(crate) mod documents;
mod host_paths;
pub(crate) mod layers;
mod manual;
mod product;
mod purity;
mod scrub;
mod sources;
mod unreached;
mod watches;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, bail};

use crate::{generate, paths, run::say};

/// Runs all checks and reports every problem.
pub(crate) fn tidy() -> Result<()> {
    let problems = problems()?;
    for problem in &problems {
        println!("{problem}");
    }
    if !problems.is_empty() {
        bail!("{} problems found by tidy", problems.len());
    }
    say("tidy: nothing to complain about");
    Ok(())
}

fn problems() -> Result<Vec<String>> {
    let root = paths::root();
    let metadata = paths::metadata()?;
    let mut problems = arrows::problems(&metadata);
    problems.extend(client::problems(&root, &metadata));
    problems.extend(unreached::problems(&root, &metadata));
    problems.extend(purity::problems(&root));
    problems.extend(host_paths::problems(&root));
    problems.extend(watches::problems(&root));
    problems.extend(sources::problems(&root));
    problems.extend(ceilings::problems(&root));
    problems.extend(documents::problems(&root));
    problems.extend(manual::problems(&root));
    problems.extend(crate::released::problems(&root));
    problems.extend(generate::problems());
    Ok(problems)
}

/// Returns all Rust sources under a directory, sorted and excluding build output.
pub(crate) fn rust_files(folder: &Path) -> Vec<PathBuf> {
    files(folder, "rs")
}

/// Returns all files with an extension under a directory, sorted.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = entry.file_name();
            if path.is_dir() {
                let is_output = name == "target" || name == "node_modules";
                if !is_output && !name.to_string_lossy().starts_with('.') {
                    folders.push(path);
                }
            } else if path.extension().is_some_and(|it| it == extension) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// Formats a path relative to the root of the checkout.
fn shown(root: &Path, path: &Path) -> String {
    path.strip_prefix(root).unwrap_or(path).display().to_string()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_workspace_is_tidy() {
        let problems = super::problems().unwrap();
        assert!(problems.is_empty(), "\n{}", problems.join("\n"));
    }
}
