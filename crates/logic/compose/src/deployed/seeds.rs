//! Reviews the changes to directories that are synced into volumes.
//!
//! A first apply from a laptop may upload data that Git ignores. A clean checkout, as in CI or
//! GitOps, lacks those files, which is no request to delete them.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{Definition, DirectoryMount, Spec, spec::DataSpec};

use super::{DeployedProject, mount_at};
use crate::git_ignore;

impl DeployedProject<'_> {
    /// Adds the stored files that a clean checkout lacks, and returns what the sync will do.
    pub(super) fn review_seeds(
        &self,
        definitions: &mut [Definition],
        mounts: &[&DirectoryMount],
    ) -> Vec<String> {
        let services = self.services_in(definitions);
        let seeds = mounts.iter().filter_map(|it| {
            let spec = services.get(&*it.service)?;
            let volume = mount_at(spec, &it.mount_point).filter(|it| it.sync_seed)?;
            Some((volume.seed.clone(), *it))
        });
        let seeds: BTreeMap<_, _> = seeds.collect();
        let mut warnings = Vec::new();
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
        warnings
    }
}

/// Adds the ignored files of `stored` that are missing, and returns their paths. New ignored files
/// show that this is no clean checkout but, for example, the output of another build.
fn keep_ignored<'a>(files: &mut DataSpec, stored: &'a DataSpec, outer: &[String]) -> Vec<&'a str> {
    let inner =
        files.data.iter().filter_map(|(path, text)| Some((text, path.strip_suffix(".gitignore")?)));
    let inner = inner.flat_map(|(text, base)| git_ignore::rules(text, base));
    let rules: Vec<_> = outer.iter().cloned().chain(inner).take(git_ignore::MAX_RULES).collect();
    let is_ignored = git_ignore::matcher(&rules);
    let (before, now) = (paths(stored), paths(files));
    let kept: Vec<_> =
        before.iter().copied().filter(|it| !now.contains(it) && is_ignored(it)).collect();
    // Files such as `.gitkeep` are committed in spite of the rules.
    let is_hidden = |path: &str| path.starts_with('.') || path.contains("/.");
    if kept.is_empty()
        || now.iter().any(|it| !before.contains(it) && !is_hidden(it) && is_ignored(it))
    {
        return Vec::new();
    }
    for (to, from) in
        [(&mut files.data, &stored.data), (&mut files.binary_data, &stored.binary_data)]
    {
        to.extend(kept.iter().filter_map(|it| Some(((*it).to_owned(), from.get(*it)?.clone()))));
    }
    kept
}

fn paths(files: &DataSpec) -> BTreeSet<&str> {
    files.data.keys().chain(files.binary_data.keys()).map(String::as_str).collect()
}

fn list<'a>(mut paths: impl Iterator<Item = &'a str>) -> Option<String> {
    Some(match (paths.next()?, paths.count()) {
        (first, 0) => format!("`{first}`"),
        (first, more) => format!("`{first}` and {more} more"),
    })
}
