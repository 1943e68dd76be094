//! The take-overs that this node has undone without a quorum, while the cluster may still have their objects.
//!
//! They are kept in a file, because after a restart no replica may start beside the old containers either.

use std::{
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use smr_control::Control;
use smr_model::{Kind, ObjectKey};
use smr_takeover::TakeOver;

use super::saved::Saved;

const FILE: &str = "undone-take-overs.json";

/// By the name of a take-over, the objects that this node withholds.
#[derive(Clone)]
pub struct LocalUndos {
    control: Control,
    objects: Arc<Mutex<Saved<Vec<ObjectKey>>>>,
}

impl LocalUndos {
    /// Reads them from the data directory. That must precede the start of the agent.
    ///
    /// # Errors
    /// Why the file cannot be read.
    pub fn load(control: &Control, data_dir: &Path) -> Result<Self, String> {
        let objects = Saved::<Vec<ObjectKey>>::load(data_dir.join(FILE))?;

        control.objects().withhold(objects.entries().values().flatten().cloned());
        Ok(Self { control: control.clone(), objects: Arc::new(Mutex::new(objects)) })
    }

    fn objects(&self) -> MutexGuard<'_, Saved<Vec<ObjectKey>>> {
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.objects().entries().keys().cloned().collect()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.objects().entries().contains_key(name)
    }

    pub(super) fn add(&self, record: &TakeOver) -> Result<(), String> {
        let on_engine = record
            .objects
            .iter()
            .filter(|key| matches!(key.kind, Kind::Containers | Kind::Network));
        self.set(&record.name, Some(on_engine.cloned().collect()))
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), String> {
        self.set(name, None)
    }

    fn set(&self, name: &str, withheld: Option<Vec<ObjectKey>>) -> Result<(), String> {
        let mut objects = self.objects();
        objects.set(name, withheld)?;

        self.control.objects().withhold(objects.entries().values().flatten().cloned());
        Ok(())
    }
}
