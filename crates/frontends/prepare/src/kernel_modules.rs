//! Finds the kernel modules that Docker needs and the host lacks.
//!
//! Red Hat, Rocky and Alma 10 ship some of them in a package that nothing depends on. Without it,
//! Docker installs, and then does not start.

use std::path::Path;

use crate::{checks::System, command, packages::Family};

/// What Docker loads to start with its default network and storage.
const NEEDED: [&str; 6] =
    ["nft_compat", "overlay", "veth", "xt_MASQUERADE", "xt_addrtype", "xt_conntrack"];

/// Returns the modules that are neither loaded nor loadable. A container or a kernel without modules
/// cannot tell, and lacks none.
pub(crate) fn missing(system: &System) -> Vec<&'static str> {
    let has_modules = Path::new("/lib/modules").join(&system.kernel).join("modules.dep").exists();
    if !has_modules || command::find("modprobe").is_none() {
        return Vec::new();
    }

    let is_available = |name: &str| {
        Path::new("/sys/module").join(name).exists()
            || command::run(&["modprobe", "--dry-run", name]).is_ok()
    };
    NEEDED.into_iter().filter(|name| !is_available(name)).collect()
}

/// Returns the package with the extra modules of a kernel, on distributions that have one.
fn package(family: Family, kernel: &str) -> Option<&'static str> {
    match family {
        Family::RedHat if kernel.contains("uek") => Some("kernel-uek-modules-extra"),
        Family::RedHat | Family::Fedora => Some("kernel-modules-extra"),
        _ => None,
    }
}

/// Returns the shell command that installs the extra modules of the running kernel. Without the
/// version, it would install those of the newest kernel, which cannot be loaded.
pub(crate) fn install_command(system: &System) -> Option<String> {
    let package = package(Family::detect(system).ok()?, &system.kernel)?;
    Some(format!("yum -y install {}", shell_words::quote(&format!("{package}-{}", system.kernel))))
}

/// Returns the hint for a Docker that does not start while these modules are missing.
pub(crate) fn hint(system: &System, missing: &[&str]) -> String {
    let package = Family::detect(system).ok().and_then(|family| package(family, &system.kernel));
    let remedy = match package {
        Some(package) => format!(
            "run `sudo dnf install {package}`, which may bring a newer kernel, and reboot the host"
        ),
        None => "install them, or boot a kernel that has them".to_owned(),
    };
    format!(
        "the kernel {} lacks modules that Docker needs ({}): {remedy}; then run this command again",
        system.kernel,
        missing.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn system(os_release: &str, kernel: &str) -> System {
        System { kernel: kernel.to_owned(), ..System::parse(os_release) }
    }

    #[test]
    fn the_modules_of_the_running_kernel_are_installed_or_named() {
        let rocky = system("ID=rocky\nID_LIKE=\"rhel fedora\"", "6.12.0-55.el10_0.x86_64");
        assert_eq!(
            install_command(&rocky).unwrap(),
            "yum -y install kernel-modules-extra-6.12.0-55.el10_0.x86_64"
        );
        assert_eq!(
            hint(&rocky, &["xt_addrtype"]),
            "the kernel 6.12.0-55.el10_0.x86_64 lacks modules that Docker needs (xt_addrtype): run `sudo dnf \
             install kernel-modules-extra`, which may bring a newer kernel, and reboot the host; then run this \
             command again"
        );

        let oracle = system("ID=ol", "6.12.0-1.el10uek.x86_64");
        assert!(install_command(&oracle).unwrap().contains(" kernel-uek-modules-extra-6.12"));

        let debian = system("ID=debian", "6.12.0");
        assert_eq!(install_command(&debian), None);
        assert!(hint(&debian, &["veth"]).contains("(veth): install them"));
    }
}
