//! Inspects a host as the login user, without changing anything.

use smr_cli_runtime::error::Error;

use crate::ssh::{Connection, SHORT_TIMEOUT, printable};

/// Prints one `key=value` line per fact.
const SCRIPT: &str = concat!(
    r#"echo "kernel=$(uname -s)"; echo "arch=$(uname -m)"; echo "bits=$(getconf LONG_BIT)"; "#,
    r#"echo "user=$(id -un)"; echo "uid=$(id -u)"; echo "home=$HOME"; "#,
    r#"(. /etc/os-release; echo "system=$PRETTY_NAME"); echo "docker=$(command -v docker)"; "#,
    r#"[ -d /run/systemd/system ] && echo systemd=yes; [ -d /var/lib/smr ] && echo data=yes; "#,
    r#"echo "installed=$(sha256sum /usr/local/bin/smrmgr)"; true"#,
);

/// The results of inspecting a host.
#[derive(Default)]
pub(super) struct Host {
    /// The distribution's name and version.
    pub(super) system: String,
    /// `x86_64` or `aarch64`.
    pub(super) arch: String,
    pub(super) user: String,
    pub(super) is_root: bool,
    pub(super) home: String,
    pub(super) has_docker: bool,
    /// Whether a node's data directory, `/var/lib/smr`, exists.
    pub(super) has_node_data: bool,
    /// SHA-256 of the installed binary; empty if there is none.
    pub(super) installed: String,
}

pub(super) fn look(connection: &Connection) -> Result<Host, Error> {
    let text =
        connection.check("inspect the system", connection.run(SCRIPT, None, SHORT_TIMEOUT)?)?;
    parse(&connection.machine().destination, &text)
}

fn parse(destination: &str, text: &str) -> Result<Host, Error> {
    let get = |key: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        printable(value.unwrap_or_default())
    };
    let (kernel, arch) = (get("kernel"), get("arch"));
    let problem = if kernel != "Linux" || !["x86_64", "aarch64"].contains(&arch.as_str()) {
        format!("it runs {kernel} on {arch}")
    } else if get("bits") == "32" {
        "its system is 32-bit".to_owned()
    } else if get("systemd").is_empty() {
        "it does not run systemd".to_owned()
    } else {
        return Ok(Host {
            system: get("system"),
            arch,
            user: get("user"),
            is_root: get("uid") == "0",
            home: get("home"),
            has_docker: !get("docker").is_empty(),
            has_node_data: !get("data").is_empty(),
            installed: get("installed").chars().take(64).collect(),
        });
    };
    Err(Error::machine(
        format!("`{destination}` is not supported: {problem}"),
        "use 64-bit Linux with systemd on x86-64 or ARM64; docs/install.md has other ways to install a node",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsupported_system_is_named() {
        let report = |text| parse("h", text).err().map(|err| err.report()).unwrap_or_default();
        assert_eq!(
            report("kernel=Linux\narch=armv7l\n"),
            "error: `h` is not supported: it runs Linux on armv7l\nhint: use 64-bit Linux with systemd on x86-64 or \
             ARM64; docs/install.md has other ways to install a node\n"
        );
        assert!(report("kernel=Linux\narch=aarch64\nbits=32\nsystemd=yes\n").contains("32-bit"));
        assert!(report("kernel=Linux\narch=x86_64\nbits=64\n").contains("does not run systemd"));
        assert_eq!(report("kernel=Linux\narch=x86_64\nbits=\nsystemd=yes\n"), "");
    }
}
