//! Large files leave the definitions, and travel in images.

use std::{fs, io::Read as _, os::unix::fs::PermissionsExt as _, path::Path};

use futures_util::TryStreamExt as _;
use smr_model::{LargeFile, Spec};
use smr_pack::{ComposeOptions, LargeImage, LoadedSources, read_project};

fn read(dir: &Path, mount: &str, options: &ComposeOptions) -> Result<LoadedSources, String> {
    let text = format!("name: shop\nservices: {{web: {{image: web, volumes: ['{mount}']}}}}\n");
    fs::write(dir.join("compose.yaml"), text).unwrap();
    read_project(&[dir.join("compose.yaml")], &[], options, &Ok).map_err(|it| it.to_string())
}

/// Returns the only large file of a project, and its image.
fn large_file(loaded: &LoadedSources) -> (LargeFile, LargeImage) {
    let mut files = Vec::new();
    for document in loaded.sources.iter().flat_map(|it| it.parse().documents) {
        if let Spec::Resource(spec) = document.definition.spec {
            files.extend(spec.large_data.into_values());
        }
    }
    assert_eq!((files.len(), loaded.sources[0].large_images.len()), (1, 1));
    (files.remove(0), loaded.sources[0].large_images[0].clone())
}

fn archive(image: &LargeImage) -> std::io::Result<Vec<u8>> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    Ok(runtime.block_on(image.archive().try_collect::<Vec<_>>())?.concat())
}

#[test]
fn a_large_file_travels_in_an_image_that_only_its_content_names() {
    let (dir, options) = (tempfile::tempdir().unwrap(), ComposeOptions::default());
    let (path, content) = (dir.path().join("seed/dump"), vec![7_u8; (2 << 20) + 1]);
    fs::create_dir(dir.path().join("seed")).unwrap();
    fs::write(&path, &content).unwrap();

    let (file, image) = large_file(&read(dir.path(), "./seed/dump:/dump:ro", &options).unwrap());
    assert_eq!((file.size, &file.image), (content.len() as u64, &image.digest()));
    for mount in ["./seed/dump:/dump", "./seed:/seed:ro", "./seed:/seed"] {
        let loaded = read(dir.path(), mount, &options).unwrap();
        assert!(loaded.sources.iter().all(|it| it.text.len() < 4096), "{mount}");
        assert_eq!(large_file(&loaded).0, file, "{mount}");
    }

    let bytes = archive(&image).unwrap();
    let mut outer = tar::Archive::new(bytes.as_slice());
    let names = outer.entries().unwrap().map(|it| it.unwrap().path().unwrap().into_owned());
    assert_eq!(names.last().unwrap(), Path::new("manifest.json"));
    let (mut layer, mut carried) = (tar::Archive::new(&bytes[512..]), Vec::new());
    let mut entry = layer.entries().unwrap().next().unwrap().unwrap();
    assert_eq!(entry.path().unwrap().into_owned(), Path::new(file.name()));
    entry.read_to_end(&mut carried).unwrap();
    assert_eq!(carried, content);

    fs::write(&path, vec![8_u8; content.len()]).unwrap();
    assert!(archive(&image).unwrap_err().to_string().contains("has changed while it was sent"));
}

#[test]
fn a_large_private_file_keeps_its_mode() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("dump"), vec![7_u8; 2 << 20]).unwrap();
    fs::set_permissions(dir.path().join("dump"), fs::Permissions::from_mode(0o600)).unwrap();

    let loaded = read(dir.path(), "./dump:/dump:ro", &ComposeOptions::default()).unwrap();
    assert_eq!(large_file(&loaded).0.size, 2 << 20);
    assert!(loaded.sources.iter().any(|it| it.text.contains("0600")));
}

#[test]
fn a_large_file_that_would_not_arrive_is_refused() {
    let (dir, options) = (tempfile::tempdir().unwrap(), ComposeOptions::default);
    let file = fs::File::create(dir.path().join("dump")).unwrap();
    let refusal = |it: ComposeOptions| read(dir.path(), "./dump:/dump:ro", &it).unwrap_err();

    file.set_len(2 << 20).unwrap();
    assert!(refusal(ComposeOptions { is_standalone: true, ..options() }).contains("does not fit"));
    assert!(refusal(ComposeOptions { is_untrusted: true, ..options() }).contains("an archive"));
    file.set_len(3 << 30).unwrap();
    assert!(refusal(options()).contains("may send 2 GiB"));
}
