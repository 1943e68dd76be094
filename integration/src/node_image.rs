//! Runs a test's node in a container, as the image's guide does. `SMR_NODES=image` selects that for all.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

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
    pub(crate) fn selected() -> Self {
        if std::env::var_os("SMR_NODES").is_some_and(|it| it == "image") {
            Self::Image
        } else {
            Self::Native
        }
    }

    /// Returns the command that runs `dir/bin/smr` in the foreground. The image is empty and the
    /// binary is mounted, because importing it would take each host several seconds.
    pub(crate) fn container(
        self,
        lab: &Lab,
        dir: &Path,
        variables: &[(String, String)],
    ) -> Result<Command> {
        let (binary, archive) = (fs::canonicalize(dir.join("bin/smr"))?, dir.join("empty.tar"));
        if !archive.exists() {
            fs::write(&archive, [0; 1024])?;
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
        let libraries =
            String::from_utf8(Command::new("ldd").arg(&binary).args(preloaded).output()?.stdout)?;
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
        let paths: BTreeSet<_> =
            libraries.chain(named).chain([dir, lab.docker().socket()]).collect();
        for path in paths.into_iter().filter(|it| it.exists()) {
            command.arg(format!("--volume={0}:{0}", path.display()));
        }
        command.arg(format!("--volume={}:/smr:ro", binary.display()));
        command.arg(format!("--env=HOME={}/home", dir.display())).args([NAME, "/smr"]);
        Ok(command)
    }
}
