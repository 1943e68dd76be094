//! Static checks of the examples: every definition is valid, has no warnings, and uses an image
//! that the harness builds.

use std::{fs, path::PathBuf};

use jiff::Timestamp;
use smr_compose::{MemoryFiles, Options, load};
use smr_integration::images::{RECIPES, image_name};
use smr_model::{SourceName, Spec};
use smr_pack::SourceText;

#[test]
fn every_definition_is_valid_and_every_image_can_be_built() {
    let images: Vec<String> = RECIPES.iter().map(|recipe| image_name(recipe.name)).collect();
    let files = definitions();
    assert!(files.len() >= 6, "{} files", files.len());
    for SourceText { file, text, .. } in files {
        let parsed = smr_model::parse(&text, &SourceName::new(file.clone()));
        let (definitions, warnings) = parsed.into_result().unwrap();
        // An example has no other machine for its backups.
        assert!(warnings.iter().all(|it| it.path == "spec.url"), "{warnings:?}");
        for definition in definitions {
            if let Spec::Containers(spec, _) = &definition.spec {
                let image = spec.image_reference();
                assert!(images.contains(&image), "{file}: `{image}`");
            }
        }
    }
}

#[test]
fn the_compose_file_is_valid_and_every_image_can_be_built() {
    let path = fs::canonicalize("../examples/compose/compose.yaml").unwrap();
    let files = MemoryFiles([(path.clone(), fs::read(&path).unwrap())].into());
    let (project, report) = load(&[path], &Options::default(), &files);
    assert!(report.issues.is_empty(), "{:#?}", report.issues);
    let project = serde_json::to_value(project).unwrap();
    let services = project["services"].as_object().unwrap();
    assert_eq!(services.len(), 4);
    for service in services.values() {
        let image = service["image"].as_str().unwrap();
        assert!(RECIPES.iter().any(|recipe| image_name(recipe.name) == image), "`{image}`");
    }
}

/// Returns the definitions of all packs, rendered with their default variables.
fn definitions() -> Vec<SourceText> {
    let packs = fs::read_dir("../examples").unwrap().flatten().map(|pack| pack.path());
    let read = |pack: PathBuf| smr_pack::read_dir(&pack, &[], Timestamp::now()).unwrap().sources;
    packs.filter(|pack| pack.join("Pack.yaml").is_file()).flat_map(read).collect()
}
