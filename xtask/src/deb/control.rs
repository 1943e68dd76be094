//! The package's control files and maintainer scripts.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result};

use crate::{paths::root, program::Binary, run::output, tree::Tree};

/// Debian requires an address, and this one is reserved never to exist.
const MAINTAINER: &str = "smr maintainers <maintainers@smr.invalid>";

/// Converts a version to Debian's format, with `~` before a pre-release and no `-`.
pub(super) fn version(version: &str) -> String {
    version.replacen('-', "~", 1).replace('-', ".")
}

/// Builds the `DEBIAN` directory for the files under `installed`.
pub(super) fn tree(program: &Binary, version: &str, installed: &Path) -> Result<Tree> {
    let mut tree = Tree::default();
    let size = output(Command::new("du").args(["-sk", "--apparent-size"]).arg(installed))?;
    let size = size.split_whitespace().next().context("`du` answers nothing")?;
    tree.text("DEBIAN/control", 0o644, control(program, version, size)?);
    tree.text("DEBIAN/conffiles", 0o644, "/etc/smr/smr.toml\n");
    let sums = "find usr -type f -print0 | sort -z | xargs -0 md5sum";
    let sums = output(Command::new("sh").args(["-c", sums]).current_dir(installed))?;
    tree.text("DEBIAN/md5sums", 0o644, sums);
    for script in ["postinst", "prerm", "postrm"] {
        let file = root().join("packaging/debian").join(script);
        let text = fs::read(&file).with_context(|| format!("read `{}`", file.display()))?;
        tree.text(&format!("DEBIAN/{script}"), 0o755, text);
    }
    Ok(tree)
}

fn control(program: &Binary, version: &str, size: &str) -> Result<String> {
    let architecture = program.machine.debian;
    let depends = if program.is_static() {
        String::new()
    } else {
        let message = output(Command::new("getconf").arg("GNU_LIBC_VERSION"))?;
        let c_library = message.trim().trim_start_matches("glibc ");
        format!("Depends: libc6 (>= {c_library}), libgcc-s1\n")
    };
    // The engine is only recommended: it may be installed another way, and the node waits for it.
    Ok(format!(
        "Package: smr\n\
         Version: {version}\n\
         Architecture: {architecture}\n\
         Maintainer: {MAINTAINER}\n\
         Installed-Size: {size}\n\
         {depends}\
         Recommends: docker.io | docker-ce | moby-engine\n\
         Section: admin\n\
         Priority: optional\n\
         Description: node of a secure container cluster\n \
         Makes a machine with Docker a node of a cluster that keeps containers running\n \
         as they are defined: replicas on several machines, an encrypted network\n \
         between them with names, rolling changes, secrets, and failover.\n \
         .\n \
         One program is the node (smr), the command line of the cluster (smrctl) and\n \
         that of the installation (smrmgr).\n"
    ))
}

/// Returns the package's changelog, which points to the release notes.
pub(super) fn changelog(version: &str, time: u64) -> Result<String> {
    let date =
        output(Command::new("date").args(["--utc", "--rfc-email", "-d", &format!("@{time}")]))?;
    Ok(format!(
        "smr ({version}) unstable; urgency=medium\n\n  * The upgrade notes in the manual tell what has changed.\n\n -- {MAINTAINER}  {date}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_before_the_release_is_older_for_debian_too() {
        assert_eq!(version("1.2.0"), "1.2.0");
        assert_eq!(version("1.2.0-rc-2+a1"), "1.2.0~rc.2+a1");
    }
}
