//! A restore replaces what its snapshot covers, and nothing else.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use smr_integration::{BackupServer, Lab, Node, Random};

use super::{operate, snapshots};

/// Names of directories, and of files. `data` is also the directory in which the helper has all mounts.
const DIRECTORIES: [&str; 3] = ["data", "cache", "odd [*]\n"];
const FILES: [&str; 3] = ["row", "row-wal", "cache"];

/// Whether a path in the container, or a directory above it, matches a pattern.
type Matches = fn(&Path) -> bool;

const PATTERNS: [(&str, Matches); 5] = [
    ("data", |path| path.iter().skip(2).any(|name| name == "data")),
    ("cache", |path| path.iter().skip(2).any(|name| name == "cache")),
    ("*-wal", |path| path.ends_with("row-wal")),
    ("/app/cache", |path| path.starts_with("/app/cache")),
    ("/spool", |path| path.starts_with("/spool")),
];

/// The content of each file, by its path in the container.
type Files = BTreeMap<PathBuf, String>;

/// A node whose service has its mounts under `root`, with the backup target inside one of them.
struct Site<'lab> {
    node: Node<'lab>,
    root: PathBuf,
}

impl<'lab> Site<'lab> {
    fn start(lab: &'lab Lab) -> Result<Self> {
        BackupServer::install_restic(lab)?;
        let site = Self { node: Node::start(lab, "")?, root: lab.dir().join("site") };
        for directory in ["app/disk/backups", "spool", "photos"] {
            fs::create_dir_all(site.root.join(directory))?;
        }
        fs::write(site.root.join("app.db"), "new")?;
        site.node.apply(&format!(
            "kind: backuptarget\nmeta: {{group: ops, name: disk}}\nspec: {{url: {}, password: p}}\n",
            site.target().display()
        ))?;
        Ok(site)
    }

    fn target(&self) -> PathBuf {
        self.root.join("app/disk/backups")
    }

    fn apply(&self, backup: &str) -> Result<()> {
        let bind = |name: &str| {
            let (source, is_read_only) = (self.root.join(name), name == "photos");
            format!(
                "{{type: bind, hostPath: {}, mountPoint: /{name}, readOnly: {is_read_only}}}",
                source.display()
            )
        };
        let mounts = ["app", "spool", "photos", "app.db"].map(bind).join(", ");
        let definition = format!(
            "kind: containers\nmeta: {{group: shop, name: files}}\nspec:\n  image: busybox\n  tag: latest\n  \
            args: [sleep, '3600']\n  stopSignal: SIGKILL\n  volumes: [{mounts}]\n  backup: {{to: ops/disk, {backup}}}\n"
        );
        self.node.apply(&definition).map(drop)
    }

    /// Returns all files outside the target.
    fn files(&self) -> Result<Files> {
        let mut files = Files::new();
        for path in files_below(&self.root)?.iter().filter(|it| !it.starts_with(self.target())) {
            let inside = Path::new("/").join(path.strip_prefix(&self.root)?);
            files.insert(inside, fs::read_to_string(path)?);
        }
        Ok(files)
    }

    /// Deletes some files, and writes others with this content.
    fn edit(&self, random: &mut Random, content: &str) -> Result<Files> {
        fs::write(self.root.join("app.db"), content)?;
        for path in self.files()?.keys().filter(|it| it.iter().count() > 2) {
            if random.chance(30) {
                fs::remove_file(self.root.join(path.strip_prefix("/")?))?;
            }
        }
        for _ in 0..40 {
            let mut path = self.root.join(random.pick(&["app", "app", "spool", "photos"]));
            (0..random.below(3)).for_each(|_| path.push(random.pick(&DIRECTORIES)));
            // `cache` may be taken by an entry of the other type.
            let file = path.join(random.pick(&FILES));
            let _ = fs::create_dir_all(&path).and_then(|()| fs::write(file, content));
        }
        self.files()
    }
}

fn files_below(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() { files.extend(files_below(&path)?) } else { files.push(path) }
    }
    Ok(files)
}

#[test]
fn a_restore_replaces_what_was_covered_and_leaves_the_rest() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let site = Site::start(&lab)?;
    let random = &mut Random::new(smr_testkit::seed());
    for round in 0..smr_testkit::size(2, 12) {
        let chosen = PATTERNS.into_iter().filter(|_| round == 0 || random.chance(40));
        let (patterns, matchers): (Vec<_>, Vec<_>) = chosen.unzip();
        let mode = random.pick(&["live", "pause", "stop"]);
        site.apply(&format!("mode: {mode}, maxPause: 2m, exclude: {patterns:?}"))?;
        let is_covered = |path: &Path| {
            !path.starts_with("/photos") && !matchers.iter().any(|matches| matches(path))
        };
        let mut expected = site.edit(random, &format!("saved {round}"))?;
        expected.retain(|path, _| is_covered(path));
        operate(&site.node, "backup", "shop/files", &[])?;

        let mut later = site.edit(random, &format!("later {round}"))?;
        // A single excluded file is deleted.
        later.retain(|path, _| !is_covered(path.parent().unwrap()));
        expected.extend(later);
        let repository = files_below(&site.target())?;
        operate(&site.node, "restore", "shop/files", &["--yes"])?;
        assert_eq!(site.files()?, expected, "{mode} without {patterns:?}");
        assert!(repository.iter().all(|file| file.exists()), "the target has lost files");
    }
    Ok(())
}

#[test]
fn a_restore_needs_no_write_access_and_a_damaged_snapshot_changes_nothing() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let site = Site::start(&lab)?;
    let (node, database) = (&site.node, site.root.join("app.db"));
    site.apply("mode: live, check: {command: 'grep saved /app.db'}")?;
    fs::write(&database, "saved")?;
    let mut noise = Random::new(smr_testkit::seed());
    let large: Vec<u8> = (0..100_000).map(|_| noise.below(256) as u8).collect();
    fs::write(site.root.join("app/large"), large)?;
    operate(node, "backup", "shop/files", &[])?;
    let repository = site.target().join("shop/files");
    let last_lock = || fs::metadata(repository.join("locks"))?.modified();
    let before = last_lock()?;

    operate(node, "check", "shop/files", &[])?;
    fs::remove_file(&database)?;
    operate(node, "restore", "shop/files", &["--yes", "--no-save"])?;
    assert_eq!(fs::read_to_string(&database)?, "saved");
    assert_eq!((last_lock()?, snapshots(node, "shop/files")?.len()), (before, 1));

    let packs = files_below(&repository.join("data"))?;
    let largest = packs.iter().max_by_key(|pack| pack.metadata().unwrap().len()).unwrap();
    fs::write(largest, vec![0; largest.metadata()?.len() as usize])?;
    fs::write(&database, "later")?;
    let process = lab.container_pid("shop-files-1")?;
    let refused = node.smrctl(&["volume", "restore", "shop/files", "--yes", "--wait"])?;
    assert!(refused.code != 0 && refused.stderr.contains("nothing was changed"), "{refused:?}");
    assert_eq!(fs::read_to_string(&database)?, "later");
    assert_eq!(lab.container_pid("shop-files-1")?, process);
    Ok(())
}
