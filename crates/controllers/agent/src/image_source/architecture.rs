//! Decides which images this node can run, so that it copies no others.

use std::collections::BTreeSet;

use smr_control::{platform_arch, runs_natively};
use smr_host::Host;
use smr_model::ImageOffer;

use super::ImageHolder;

/// The images of other nodes.
pub(super) type Offers = Vec<(ImageHolder, Vec<ImageOffer>)>;

/// Architectures in Docker's notation, with the names of their `binfmt_misc` handlers.
const EMULATORS: [(&str, &str); 8] = [
    ("amd64", "qemu-x86_64"),
    ("amd64", "rosetta"),
    ("arm64", "qemu-aarch64"),
    ("arm", "qemu-arm"),
    ("386", "qemu-i386"),
    ("riscv64", "qemu-riscv64"),
    ("ppc64le", "qemu-ppc64le"),
    ("s390x", "qemu-s390x"),
];

/// What this node can run for one object.
pub(super) struct Abilities<'a> {
    /// The architecture that its engine reports.
    pub(super) machine: &'a str,
    /// The architectures that its kernel emulates.
    pub(super) emulated: &'a [&'a str],
    /// The object's `placement.platforms`.
    pub(super) declared_platforms: &'a [String],
}

/// Returns the architectures that the kernel has an emulator for.
pub(super) fn emulated_architectures(node_architectures: &BTreeSet<String>) -> Vec<&'static str> {
    if Host::get().problem().is_some() {
        // A confined container does not see the host's emulators. An image that no node runs natively has no
        // better place, so let the engine try.
        let has_node = |arch: &&str| node_architectures.iter().any(|it| runs_natively(it, arch));
        return EMULATORS.into_iter().map(|(arch, _)| arch).filter(|it| !has_node(it)).collect();
    }
    let is_enabled = |name: &str| {
        let entry = Host::get().read(format!("/proc/sys/fs/binfmt_misc/{name}"));
        entry.is_ok_and(|it| it.starts_with("enabled"))
    };
    EMULATORS.into_iter().filter(|(_, name)| is_enabled(name)).map(|(arch, _)| arch).collect()
}

impl Abilities<'_> {
    /// Returns whether the node can run an image of this architecture, which is empty if unknown.
    pub(super) fn can_run(&self, arch: &str) -> bool {
        // If `placement.platforms` lacks the image's architecture, the user relies on emulation. If
        // it lists the architecture, this variant of the image is meant for other nodes.
        let is_listed = |platform: &String| platform.split('/').any(|it| platform_arch(it) == arch);
        let placement_implies_emulation =
            !self.declared_platforms.is_empty() && !self.declared_platforms.iter().any(is_listed);
        runs_natively(self.machine, arch)
            || self.emulated.contains(&arch)
            || placement_implies_emulation
    }

    /// Returns the offers to choose from: those that the node can run. One that needs emulation
    /// counts only if there is no other, or if replicas run it: the others may be older builds.
    pub(super) fn usable(&self, found: &Offers) -> Offers {
        let is_native = |it: &ImageOffer| runs_natively(self.machine, &it.arch);
        let has_native = all(found).any(is_native);
        let mut usable = found.clone();
        for (_, offers) in &mut usable {
            offers.retain(|it| {
                is_native(it) || ((!has_native || it.replicas > 0) && self.can_run(&it.arch))
            });
        }
        usable
    }
}

/// Returns the offers of all nodes.
pub(super) fn all(found: &Offers) -> impl Iterator<Item = &ImageOffer> {
    found.iter().flat_map(|(_, offers)| offers)
}

/// Sets the architecture of an image in the offers of nodes whose version does not report it.
pub(super) fn fill_in(found: &mut Offers, digest: &str, arch: &str) {
    for offer in found.iter_mut().flat_map(|(_, offers)| offers) {
        if offer.arch.is_empty() && (offer.id == digest || offer.digest == digest) {
            arch.clone_into(&mut offer.arch);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARM: Abilities<'_> =
        Abilities { machine: "aarch64", emulated: &[], declared_platforms: &[] };

    #[test]
    fn a_foreign_image_needs_an_emulator_or_a_declared_platform() {
        assert!(ARM.can_run("arm64") && ARM.can_run("arm") && ARM.can_run(""));
        assert!(!ARM.can_run("amd64"));
        assert!(Abilities { emulated: &["amd64"], ..ARM }.can_run("amd64"));
        assert!(!Abilities { emulated: &["s390x"], ..ARM }.can_run("amd64"));
        let both = ["linux/arm64".to_owned(), "linux/x86_64".to_owned()];
        assert!(Abilities { declared_platforms: &both[..1], ..ARM }.can_run("amd64"));
        assert!(!Abilities { declared_platforms: &both, ..ARM }.can_run("amd64"));
    }

    #[test]
    fn emulation_is_the_last_resort() {
        let usable = |architectures: &[&str]| {
            let offer = |it: &&str| ImageOffer {
                arch: it.replace(" running", ""),
                replicas: it.ends_with("running").into(),
                ..ImageOffer::default()
            };
            let holder = ImageHolder { id: 1, name: "n1".to_owned() };
            let found = vec![(holder, architectures.iter().map(offer).collect())];
            let usable = Abilities { emulated: &["amd64"], ..ARM }.usable(&found);
            all(&usable).map(|it| it.arch.clone()).collect::<Vec<_>>()
        };
        assert_eq!(usable(&["amd64", "arm64", "s390x"]), ["arm64"]);
        assert_eq!(usable(&["amd64", "s390x"]), ["amd64"]);
        assert!(usable(&["s390x"]).is_empty());
        assert_eq!(usable(&["amd64 running", "arm64", "s390x running"]), ["amd64", "arm64"]);
    }
}
