//! Reviews the changes to directories that are synced into volumes.
//!
//! A first apply from a laptop may upload data that Git ignores. A clean checkout, as in CI or
//! GitOps, lacks those files, which is no request to delete them.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{Definition, DirectoryMount, Spec, spec::DataSpec};

use super::{DeployedProject, ReusedDirectories, mount_at};
use crate::git_ignore;

/// The limit of a directory, as base64.
const MAX_STORED_BYTES: usize = (8 << 20) / 3 * 4;
/// What a build of a web site names anew each time.
const BUNDLE_SUFFIXES: [&str; 5] = [".js", ".mjs", ".css", ".map", ".wasm"];

impl DeployedProject<'_> {
    /// Adds the stored files that a clean checkout lacks, and reports what the sync will do.
    pub(super) fn review_seeds(
        &self,
        definitions: &mut [Definition],
        mounts: &[&DirectoryMount],
        ReusedDirectories { warnings, refusals, .. }: &mut ReusedDirectories,
    ) {
        let services = self.services_in(definitions);
        let seeds = mounts.iter().filter_map(|it| {
            let spec = services.get(&*it.service)?;
            let volume = mount_at(spec, &it.mount_point).filter(|it| it.sync_seed)?;
            Some((volume.seed.clone(), *it))
        });
        let seeds: BTreeMap<_, _> = seeds.collect();
        for Definition { meta, spec, .. } in
            definitions.iter_mut().filter(|it| it.meta.group == self.group)
        {
            let (Spec::Resource(files), Some(mount), Some(stored)) =
                (spec, seeds.get(&meta.name), self.resources.get(&*meta.name))
            else {
                continue;
            };
            let DirectoryMount { written, group, service, .. } = mount;
            if let Some(kept) = list(keep_ignored(files, stored, &mount.ignored).into_iter()) {
                warnings
                    .push(format!("`{written}` lacks {kept}; the volume keeps what Git ignores"));
                if files
                    .data
                    .values()
                    .chain(files.binary_data.values())
                    .map(String::len)
                    .sum::<usize>()
                    > MAX_STORED_BYTES
                {
                    let message = format!(
                        "`{written}` exceeds 8 MiB together with {kept}, which an earlier apply uploaded"
                    );
                    let hint = "move the new files away; to delete the earlier ones, apply once without their rule in `.gitignore`";
                    refusals.push((message, hint.to_owned()));
                }
            }
            if files != *stored {
                let lacking = list(paths(stored).difference(&paths(files)).copied());
                let lacking =
                    lacking.map(|it| format!(", no longer has {it},")).unwrap_or_default();
                warnings.push(format!(
                    "`{written}` has changed{lacking} and is synced without a restart; if `{service}` reads it only when it \
                     starts, run `smrctl restart containers/{group}/{service} --wait`"
                ));
            }
        }
    }
}

/// Adds the ignored files of `stored` that are missing, and returns their paths. Only the bundles
/// of a new build replace earlier ones.
fn keep_ignored<'a>(files: &mut DataSpec, stored: &'a DataSpec, outer: &[String]) -> Vec<&'a str> {
    let inner =
        files.data.iter().filter_map(|(path, text)| Some((text, path.strip_suffix(".gitignore")?)));
    let inner = inner.flat_map(|(text, base)| git_ignore::rules(text, base));
    let rules: Vec<_> = outer.iter().cloned().chain(inner).take(git_ignore::MAX_RULES).collect();
    let is_ignored = git_ignore::matcher(&rules);
    let (before, now) = (paths(stored), paths(files));
    let is_bundle = |path: &str| BUNDLE_SUFFIXES.iter().any(|it| path.ends_with(it));
    let is_rebuilt = now.iter().any(|it| !before.contains(it) && is_bundle(it) && is_ignored(it));
    let missing = before.iter().copied().filter(|it| !now.contains(it) && is_ignored(it));
    let kept: Vec<_> = missing.filter(|it| !(is_rebuilt && is_bundle(it))).collect();
    for (to, from) in
        [(&mut files.data, &stored.data), (&mut files.binary_data, &stored.binary_data)]
    {
        to.extend(kept.iter().filter_map(|it| Some(((*it).to_owned(), from.get(*it)?.clone()))));
    }
    let large = kept.iter().filter_map(|it| stored.large_data.get_key_value(*it));
    files.large_data.extend(large.map(|(path, file)| (path.clone(), file.clone())));
    kept
}

fn paths(files: &DataSpec) -> BTreeSet<&str> {
    let small = files.data.keys().chain(files.binary_data.keys());
    small.chain(files.large_data.keys()).map(String::as_str).collect()
}

fn list<'a>(mut paths: impl Iterator<Item = &'a str>) -> Option<String> {
    Some(match (paths.next()?, paths.count()) {
        (first, 0) => format!("`{first}`"),
        (first, more) => format!("`{first}` and {more} more"),
    })
}
