//! Images of all nodes.

use crate::route::Route;

pub(crate) const ROUTES: &[Route] = &[];
