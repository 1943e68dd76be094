//! The product's source code without comments, literals and tests.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use super::{rust_files, scrub};

/// Returns every non-test file under a directory with its scrubbed code.
pub(super) fn code(folder: &Path) -> Vec<(PathBuf, String)> {
    let sources: Vec<(PathBuf, String)> = rust_files(folder)
        .into_iter()
        .map(|path| {
            let code = scrub::code_only(&fs::read_to_string(&path).unwrap_or_default());
            (path, code)
        })
        .collect();
    let test_files: BTreeSet<PathBuf> =
        sources.iter().flat_map(|(path, code)| test_modules(path, code)).collect();
    let is_test = |path: &Path| path.ancestors().any(|it| test_files.contains(it));
    sources
        .into_iter()
        .filter(|(path, _)| !is_test(&path.with_extension("")))
        .map(|(path, code)| (path, scrub::without_test_modules(&code)))
        .collect()
}

/// Returns the paths, without extension, of a source's `#[cfg(test)] mod name;` modules.
fn test_modules(path: &Path, code: &str) -> Vec<PathBuf> {
    let stem = path.file_stem().unwrap_or_default();
    let parent = path.parent().unwrap_or(Path::new(""));
    let folder =
        if stem == "lib" || stem == "main" { parent.to_path_buf() } else { parent.join(stem) };
    code.split("#[cfg(test)]")
        .skip(1)
        .filter_map(|after| {
            let declaration = after.trim_start().lines().next()?;
            let name = declaration.trim_start_matches("pub(crate) ").strip_prefix("mod ")?;
            Some(folder.join(name.strip_suffix(';')?))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_test_modules_are_known() {
        let found = test_modules(Path::new("src/plan.rs"), "#[cfg(test)]\nmod tests;\n");
        assert_eq!(found, [PathBuf::from("src/plan/tests")]);
        let found = test_modules(Path::new("src/lib.rs"), "#[cfg(test)] mod fake;");
        assert_eq!(found, [PathBuf::from("src/fake")]);
    }
}
