//! The [`ClusterAdmin`] handle, on which all operations of this crate are implemented.

use smr_control::Control;

/// Cluster administration through a [`Control`]. Queries read the local copy without waiting if that
/// handle is [stale](Control::with_stale_reads).
///
/// ```
/// use smr_cluster_admin::ControlExt as _;
/// use smr_control::{Control, Error};
///
/// async fn count_tokens(control: &Control) -> Result<usize, Error> {
///     Ok(control.admin().tokens(jiff::Timestamp::now()).await?.items.len())
/// }
/// ```
#[derive(Debug, Clone, Copy)]
pub struct ClusterAdmin<'a> {
    pub(crate) control: &'a Control,
}

/// Adds [`admin`](Self::admin) to [`Control`].
pub trait ControlExt {
    /// Returns the handle for cluster administration.
    fn admin(&self) -> ClusterAdmin<'_>;
}

impl ControlExt for Control {
    fn admin(&self) -> ClusterAdmin<'_> {
        ClusterAdmin { control: self }
    }
}
