//! Remembers the harmless warnings about a project's files, so that each release does not repeat them.

use std::{
    collections::BTreeSet,
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::Path,
};

use smr_pack::LoadedSources;

/// Takes out the notes and harmless warnings that the last apply of this project has shown, and records the present ones
/// under `dir`. Without a usable directory, they are just repeated.
pub(super) fn remove_known(loaded: &mut LoadedSources, dir: &Path) {
    let Some(origin) = loaded.sources.iter().find_map(|it| it.origin.as_ref()) else { return };
    let path = dir.join(smr_model::project_group(&origin.project));
    let stored = fs::read_to_string(&path).unwrap_or_default();
    let known: BTreeSet<&str> = stored.lines().collect();

    // A warning can quote a value from the file.
    let digest = |text: &String| {
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    };
    let present: String =
        loaded.harmless.values().chain(&loaded.notes).map(|it| digest(it) + "\n").collect();
    if present != stored {
        let _ = fs::create_dir_all(dir).and_then(|()| fs::write(&path, present));
    }

    loaded.notes.retain(|it| !known.contains(digest(it).as_str()));
    for (at, text) in std::mem::take(&mut loaded.harmless).into_iter().rev() {
        if known.contains(digest(&text).as_str()) {
            loaded.warnings.remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_harmless_warning_is_shown_once() {
        let dir = smr_cli_runtime::temp_dir::private_temp_dir("smr-test-").unwrap();
        let text = "name: shop\nservices:\n  web: {image: 'a:${TAG}1', deploy: {rollback_config: {order: stop-first}}}\n";
        let warnings = || {
            let piece = smr_pack::SourceText::new("compose.yaml".to_owned(), text.to_owned());
            let mut loaded = smr_pack::read_project_text(piece, &[], &Default::default()).unwrap();
            remove_known(&mut loaded, dir.path());
            loaded.warnings.join("\n")
        };

        assert!(warnings().contains("has no effect"));
        let again = warnings();
        assert!(again.contains("TAG") && !again.contains("has no effect"), "{again}");
    }
}
