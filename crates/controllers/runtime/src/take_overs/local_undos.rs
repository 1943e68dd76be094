//! The take-overs that this node has undone without a quorum, while the cluster may still have their objects.
//!
//! They are kept in a file, because after a restart no replica may start beside the old containers either.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use smr_control::Control;
use smr_model::{Kind, ObjectKey};
use smr_takeover::TakeOver;

const FILE: &str = "undone-take-overs.json";

type Objects = BTreeMap<String, Vec<ObjectKey>>;

/// By the name of a take-over, the objects that this node withholds.
#[derive(Clone)]
pub struct LocalUndos {
    control: Control,
    file: PathBuf,
    objects: Arc<Mutex<Objects>>,
}

impl LocalUndos {
    /// Reads them from the data directory. That must precede the start of the agent.
    ///
    /// # Errors
    /// Why the file cannot be read.
    pub fn load(control: &Control, data_dir: &Path) -> Result<Self, String> {
        let file = data_dir.join(FILE);
        let objects: Objects =
            match smr_pki::read_private(&file).map_err(|error| error.to_string())? {
                Some(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
                    format!(
                        "`{}` is damaged: {error}; delete it once the cluster has a quorum",
                        file.display()
                    )
                })?,
                None => Objects::new(),
            };

        control.withhold(objects.values().flatten().cloned());
        Ok(Self { control: control.clone(), file, objects: Arc::new(Mutex::new(objects)) })
    }

    fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.objects().keys().cloned().collect()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.objects().contains_key(name)
    }

    pub(super) fn add(&self, record: &TakeOver) -> Result<(), String> {
        let on_engine = record
            .objects
            .iter()
            .filter(|key| matches!(key.kind, Kind::Containers | Kind::Network));
        self.change(|objects| {
            drop(objects.insert(record.name.clone(), on_engine.cloned().collect()))
        })
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), String> {
        self.change(|objects| drop(objects.remove(name)))
    }

    fn change(&self, change: impl FnOnce(&mut Objects)) -> Result<(), String> {
        let mut objects = self.objects();
        let mut changed = objects.clone();
        change(&mut changed);
        if changed == *objects {
            return Ok(());
        }

        let text = serde_json::to_vec(&changed).expect("the keys of the map are text");
        smr_pki::write_private(&self.file, &text).map_err(|error| error.to_string())?;

        self.control.withhold(changed.values().flatten().cloned());
        *objects = changed;
        Ok(())
    }
}
