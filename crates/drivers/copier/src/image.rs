//! An image that has only the running binary, so that a copy needs no registry.

use std::{fs, io, os::unix::fs::MetadataExt as _, path::PathBuf};

use ring::digest::{SHA256, digest};
use serde_json::json;

use crate::{ARGUMENT, Task, hashes::hash};

/// Still leads to the running binary after an upgrade has replaced its file.
const PROGRAM: &str = "/proc/self/exe";

/// The image of this process.
#[derive(Debug)]
pub struct Image {
    /// Its reference, which differs for every binary.
    pub reference: String,
    /// The names and paths of the libraries of a binary that is not static.
    libraries: Vec<(String, PathBuf)>,
}

impl Image {
    /// The repository of all these images.
    pub const REPOSITORY: &str = "smr.invalid/copier";

    /// Looks at the running binary.
    pub fn of_this_process() -> io::Result<Self> {
        let (program, maps) = (fs::metadata(PROGRAM)?, fs::read_to_string("/proc/self/maps")?);
        let library = |line: &str| {
            let path = line[line.find('/')?..].trim_end_matches(" (deleted)");
            let (stem, version) = path.rsplit('/').next()?.split_once(".so.")?;
            // `libz.so.1.3` is asked for as `libz.so.1`.
            Some((format!("{stem}.so.{}", version.split('.').next()?), PathBuf::from(path)))
        };
        let mut libraries: Vec<_> = maps.lines().filter_map(library).collect();
        libraries.sort();
        libraries.dedup();
        let identity =
            format!("{:?}", (program.size(), program.ino(), program.ctime(), &libraries));
        let tag = hex::encode(&hash(identity.as_bytes())[..8]);
        Ok(Self { reference: format!("{}:{tag}", Self::REPOSITORY), libraries })
    }

    /// Returns the command line for a task in a container of the image, or for its main process.
    pub fn command(&self, task: Option<&Task>) -> Vec<String> {
        let loader = self.libraries.iter().find(|it| it.0.starts_with("ld-"));
        let loader =
            loader.map(|it| [format!("/lib/{}", it.0), "--library-path".into(), "/lib".into()]);
        let task = task.map(|it| serde_json::to_string(it).unwrap_or_default());
        loader
            .into_iter()
            .flatten()
            .chain(["/smr".to_owned(), ARGUMENT.to_owned()])
            .chain(task)
            .collect()
    }

    /// Returns the image as `docker save` would, in pieces.
    pub fn archive(&self) -> io::Result<Vec<Vec<u8>>> {
        let header = |name: &str, size: u64| {
            let mut header = tar::Header::new_gnu();
            header.set_path(name)?;
            header.set_mode(0o755);
            header.set_size(size);
            header.set_cksum();
            io::Result::Ok(header)
        };
        let mut layer = tar::Builder::new(Vec::new());
        let libraries =
            self.libraries.iter().map(|(name, path)| (format!("lib/{name}"), path.clone()));
        for (name, path) in libraries.chain([("smr".to_owned(), PROGRAM.into())]) {
            let file = fs::File::open(path)?;
            layer.append(&header(&name, file.metadata()?.len())?, file)?;
        }
        let layer = layer.into_inner()?;
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let layer_id = format!("sha256:{}", hex::encode(digest(&SHA256, &layer)));
        let config = json!({
            "architecture": architecture, "os": "linux", "config": {},
            "rootfs": {"type": "layers", "diff_ids": [layer_id]},
        });
        let manifest = json!([{"Config": "config.json", "RepoTags": [self.reference], "Layers": ["layer.tar"]}]);
        let mut rest = tar::Builder::new(Vec::new());
        for (name, content) in [("config.json", config), ("manifest.json", manifest)] {
            let content = content.to_string();
            rest.append(&header(name, content.len() as u64)?, content.as_bytes())?;
        }
        // An archive is a whole number of blocks, so the layer needs no padding.
        Ok(vec![
            header("layer.tar", layer.len() as u64)?.as_bytes().to_vec(),
            layer,
            rest.into_inner()?,
        ])
    }
}
