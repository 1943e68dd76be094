//! The files that the package installs.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result};

use super::{control, unit};
use crate::{
    dependencies, licences,
    paths::root,
    program::{Binary, COMPLETED, NAMES},
    run::output,
    tree::Tree,
};

const MAN: &str = "usr/share/man/man1";
const DOC: &str = "usr/share/doc/smr";

/// Returns all files of the package, uncompressed.
pub(super) fn tree(program: &Binary, version: &str, time: u64) -> Result<Tree> {
    let mut tree = Tree::default();
    let read = |path: &str| {
        fs::read_to_string(root().join(path)).with_context(|| format!("read `{path}`"))
    };
    tree.copy(&format!("{}/smr", &unit::PACKAGED[1..]), 0o755, &program.file);
    for name in NAMES {
        tree.link(&format!("usr/bin/{name}"), "../lib/smr/smr");
    }
    for name in COMPLETED {
        let script = |shell: &str| program.run(name, &["completion", shell]);
        let completions = "usr/share/bash-completion/completions";
        tree.text(&format!("{completions}/{name}"), 0o644, script("bash")?);
        tree.text(&format!("usr/share/zsh/vendor-completions/_{name}"), 0o644, script("zsh")?);
        let completions = "usr/share/fish/vendor_completions.d";
        tree.text(&format!("{completions}/{name}.fish"), 0o644, script("fish")?);
    }
    let unit = unit::packaged(&read("packaging/smr.service")?)?;
    tree.text("usr/lib/systemd/system/smr.service", 0o644, unit);
    tree.text("etc/smr/smr.toml", 0o644, program.run("smr", &["config", "init", "-"])?);
    let overrides = read("packaging/debian/lintian-overrides")?;
    tree.text("usr/share/lintian/overrides/smr", 0o644, overrides);

    tree.copy_folder(MAN, &root().join("docs/man"))?;
    tree.text(&format!("{DOC}/copyright"), 0o644, read("packaging/debian/copyright")?);
    tree.text(&format!("{DOC}/changelog"), 0o644, control::changelog(version, time)?);
    let third_party = licences::third_party(&dependencies::smr_packages(&[program.machine])?)?;
    tree.text(&format!("{DOC}/{}", licences::THIRD_PARTY), 0o644, third_party);
    Ok(tree)
}

/// Compresses the files that Debian policy requires to be compressed, at the maximum level.
pub(super) fn compress(tree: &Path) -> Result<()> {
    let pages = fs::read_dir(tree.join(MAN))?.collect::<std::io::Result<Vec<_>>>()?;
    let mut gzip = Command::new("gzip");
    gzip.args(["--no-name", "-9"]).args(pages.into_iter().map(|page| page.path()));
    gzip.args(["changelog", licences::THIRD_PARTY].map(|name| tree.join(DOC).join(name)));
    output(&mut gzip).map(drop)
}
