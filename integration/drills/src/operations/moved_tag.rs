//! Somebody pushes another image under the tag that runs. The operations that follow must not pick it up.

use anyhow::Result;

use super::{Action, Impact, Operation};
use crate::drill::{Drill, Target};

pub(super) const MOVED_TAG: Operation = Operation {
    name: "moved-tag",
    action: Action::OnService { applies: |_, _| true, run },
    impact: Impact::None,
    may_overlap: false,
};

fn run(drill: &mut Drill, target: Target) -> Result<()> {
    let image = drill.new_version();
    drill.publish(target, image, "good")
}
