//! The rows through which a member of a set is stopped on purpose.

use smr_model::ServiceKey;
use smr_state::{Compare, Revision};

use crate::{ASSIGNMENTS, COPIES, RESTARTS};

/// Returns the conditions for stopping a member of these services.
///
/// The leader, a move and a restart decide apart from each other, and could each find all members
/// ready. Each writes one of these rows, so only the first commits.
pub fn no_member_stopped_since<'a>(
    services: impl IntoIterator<Item = &'a ServiceKey>,
    seen: Revision,
) -> Vec<Compare> {
    let of_service = |ServiceKey { group, name }: &ServiceKey| {
        [ASSIGNMENTS.of_service(group, name), RESTARTS.of_service(group, name)]
    };
    let spans = services.into_iter().flat_map(of_service);
    // A copy is stored under the first replica that uses the data, which may be of another service.
    spans.map(|span| span.unchanged_since(seen)).chain([COPIES.unchanged_since(seen)]).collect()
}
