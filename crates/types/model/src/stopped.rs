//! The replicas of an object that a user has stopped.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The stopped replicas of one object, by index. Stored separately from the definition, so that
/// neither an apply nor a sync restarts them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StoppedReplicas {
    /// Only these replicas are stopped.
    Only(BTreeSet<u32>),
    /// All replicas except these are stopped, including ones added later.
    AllExcept(BTreeSet<u32>),
    /// All replicas are stopped, and the routes show this message.
    Maintenance(String),
}

impl Default for StoppedReplicas {
    fn default() -> Self {
        Self::Only(BTreeSet::new())
    }
}

impl StoppedReplicas {
    /// Returns whether the replica with this index is stopped.
    pub fn contains(&self, index: u32) -> bool {
        match self {
            Self::Only(stopped) => stopped.contains(&index),
            Self::AllExcept(started) => !started.contains(&index),
            Self::Maintenance(_) => true,
        }
    }

    /// Returns the message for visitors.
    pub fn into_message(self) -> Option<String> {
        if let Self::Maintenance(message) = self { Some(message) } else { None }
    }

    /// Stops or starts one replica; without an index, the whole object.
    pub fn set(&mut self, index: Option<u32>, is_stopped: bool) {
        match (&mut *self, index, is_stopped) {
            (Self::Maintenance(_), _, true) => {}
            (Self::Maintenance(_), Some(index), false) => *self = Self::AllExcept([index].into()),
            (_, None, true) => *self = Self::AllExcept(BTreeSet::new()),
            (_, None, false) => *self = Self::default(),
            (Self::Only(set), Some(index), true) | (Self::AllExcept(set), Some(index), false) => {
                set.insert(index);
            }
            (Self::Only(set) | Self::AllExcept(set), Some(index), _) => {
                set.remove(&index);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_command_about_a_replica_counts() {
        let mut stopped = StoppedReplicas::default();
        let mut after = |index, is_stopped| {
            stopped.set(index, is_stopped);
            [1, 2, 3].map(|index| stopped.contains(index))
        };
        assert_eq!(after(Some(2), true), [false, true, false]);
        assert_eq!(after(None, true), [true; 3]);
        assert_eq!(after(Some(1), false), [false, true, true]);
        assert_eq!(after(Some(1), true), [true; 3]);
        assert_eq!(after(None, false), [false; 3]);
    }
}
