//! Reads `mountinfo`.

use std::{fs, path::Path};

pub(crate) fn own() -> String {
    fs::read_to_string("/proc/self/mountinfo").unwrap_or_default()
}

/// Returns each mount's path within its file system, and its mount point.
fn parse(mounts: &str) -> impl Iterator<Item = (&str, &str)> {
    mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(3);
        fields.next().zip(fields.next())
    })
}

/// Returns the container id in `mountinfo`, and the mount point that revealed it. Engines mount these
/// files from a directory named after the id.
pub fn engine_mount(mounts: &str) -> Option<(&str, &str)> {
    let is_id = |part: &&str| part.len() == 64 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    parse(mounts)
        .filter(|(_, target)| {
            matches!(*target, "/etc/hostname" | "/etc/hosts" | "/etc/resolv.conf")
        })
        .find_map(|(source, target)| Some((source.split('/').find(is_id)?, target)))
}

pub(crate) fn is_mount_point(mounts: &str, path: &Path) -> bool {
    parse(mounts).any(|(_, target)| path == Path::new(target))
}

/// Returns whether a directory is in a mount such as `/srv/shop:/srv/shop`. Where the host has
/// mounted that file system is unknown, so only the ends of the paths can be compared.
pub(crate) fn is_mounted_in_place(mounts: &str, directory: &Path) -> bool {
    let above = parse(mounts).filter(|(_, target)| *target != "/" && directory.starts_with(target));
    above
        .max_by_key(|(_, target)| target.len())
        .is_some_and(|(source, target)| target.ends_with(source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_at_its_own_path_is_the_hosts() {
        let mounts = "1 0 0:1 / /\n2 1 8:1 /shop /srv/shop\n3 1 8:1 /home/me/blog /blog\n4 2 0:2 / /srv/shop/tmp";
        let found = ["/srv/shop/app", "/blog", "/root/shop", "/srv/shop/tmp"]
            .map(|it| is_mounted_in_place(mounts, Path::new(it)));
        assert_eq!(found, [true, false, false, false]);
    }
}
