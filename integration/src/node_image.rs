//! Runs a test's node in a container, as the image's guide does. `SMR_NODES=image` selects that for all.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use crate::{Lab, packages::run};

/// The name of the container and of its image.
pub(crate) const NAME: &str = "smr";

/// How a node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeForm {
    /// As a process of its host.
    Native,
    /// In a container with the flags of the guide.
    Image,
    /// In a container that cannot enter the host, as under AppArmor.
    ConfinedImage,
}

impl NodeForm {
    /// Returns the form that `SMR_NODES` selects.
    pub fn selected() -> Self {
        if std::env::var_os("SMR_NODES").is_some_and(|it| it == "image") {
            Self::Image
        } else {
            Self::Native
        }
    }

    /// Returns the command that runs `dir/bin/smr` in the foreground. The image has only a link
    /// to it, because importing the binary would take each host several seconds.
    pub(crate) fn container(
        self,
        lab: &Lab,
        dir: &Path,
        variables: &[(String, String)],
        mount: Option<&[PathBuf; 2]>,
    ) -> Result<Command> {
        let (binary, archive) = (fs::canonicalize(dir.join("bin/smr"))?, dir.join("image.tar"));
        if !archive.exists() {
            symlink(dir.join("bin/smr"), dir.join("smr"))?;
            run(Command::new("tar")
                .arg("-cf")
                .arg(&archive)
                .args(["--remove-files", "smr"])
                .current_dir(dir))?;
            let label = "LABEL org.opencontainers.image.title=smr";
            run(lab.docker_cli().args(["import", "-c", label]).arg(archive).arg(NAME))?;
        }
        lab.docker_cli().args(["rm", "--force", NAME]).output()?;
        let mut command = lab.docker_cli();
        let flags = "--network host --cap-add NET_ADMIN --device /dev/net/tun --tmpfs /tmp --env PATH=/ --env NOTIFY_SOCKET";
        command.args(["run", "--name", NAME]).args(flags.split(' '));
        if self == Self::Image {
            let flags = "--pid host --cap-add SYS_ADMIN --cap-add SYS_PTRACE --security-opt apparmor=unconfined";
            command.args(flags.split(' '));
        }
        let preloaded = variables.iter().filter(|it| it.0 == "LD_PRELOAD").map(|it| &it.1);
        let libraries = String::from_utf8(
            Command::new("ldd").arg(crate::smr_binary()?).args(preloaded).output()?.stdout,
        )?;
        let libraries =
            libraries.split_whitespace().filter(|it| it.starts_with('/')).map(Path::new);
        // The guide asks to mount the files that `smr.toml` names.
        let config = fs::read_to_string(dir.join("smr.toml"))?;
        let named = config
            .split(['"', '\''])
            .chain(variables.iter().map(|it| it.1.as_str()))
            .map(Path::new);
        let named = named.filter(|it| it.is_absolute() && it.is_file() && !it.starts_with(dir));
        command.args(variables.iter().map(|(name, value)| format!("--env={name}={value}")));
        let repositories = repository_directories(lab)?;
        let repositories = repositories.iter().map(PathBuf::as_path);
        let paths: BTreeSet<_> = libraries
            .chain(named)
            .chain(repositories)
            .chain([dir, lab.docker().socket()])
            .collect();
        for path in paths.into_iter().filter(|it| it.exists()) {
            command.arg(format!("--volume={0}:{0}", path.display()));
        }
        command
            .args(mount.map(|[from, to]| format!("--volume={}:{}", from.display(), to.display())));
        // A private binary is in `dir`, where an upgrade can replace it.
        if !binary.starts_with(dir) {
            command.arg(format!("--volume={0}:{0}:ro", binary.display()));
        }
        command.arg(format!("--env=HOME={}/home", dir.display())).args([NAME, "/smr"]);
        Ok(command)
    }
}

/// Returns where the labs and rigs of this test keep `file://` repositories.
fn repository_directories(lab: &Lab) -> Result<Vec<PathBuf>> {
    let mut found = vec![lab.dir().join("git")];
    let own_rigs = format!("{}-switch", std::process::id());
    for entry in fs::read_dir(crate::lab::ROOT)?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(&own_rigs) {
            found.extend(["git", "work"].map(|name| entry.path().join(name)));
        }
    }
    found.iter().try_for_each(fs::create_dir_all)?;
    Ok(found)
}

/// Lets a running node return with its engine. With that policy from the start, one that a test expects
/// to exit would return too.
pub(crate) fn restart_with_engine(lab: &Lab) -> Result<()> {
    if NodeForm::selected() == NodeForm::Image && lab.container_pid(NAME).is_ok() {
        run(lab.docker_cli().args(["update", "--restart", "always", NAME]))?;
    }
    Ok(())
}

impl Lab {
    /// Returns the output of `docker ps` or `docker images` without the line for a node that `SMR_NODES` has put there.
    pub fn without_node(&self, listing: &str) -> String {
        if NodeForm::selected() == NodeForm::Native {
            return listing.to_owned();
        }
        let container = self.docker().inspect(NAME).unwrap_or_default();
        let id = container["Id"].as_str().map_or(NAME, |it| &it[..12]);
        let is_node =
            |line: &str| line.starts_with(id) || line.split([' ', ':', '\n']).next() == Some(NAME);
        listing.split_inclusive('\n').filter(|line| !is_node(line)).collect()
    }
}
