//! Limits on what the definitions of one request expand to: ports and compiled patterns.

use super::{Problems, placement::MAX_RULES};
use crate::{
    constraint::regular_expressions,
    pattern::PatternBudget,
    ports::{MAX_PORTS, port_ranges},
    spec::ContainersSpec,
};

/// Maximum number of ports in all definitions of a request.
const MAX_REQUEST_PORTS: usize = 4 * MAX_PORTS;

/// What the definitions of one request have used so far.
#[derive(Debug, Default)]
pub struct RequestBudget {
    ports: usize,
    patterns: PatternBudget,
}

impl RequestBudget {
    pub(super) fn charge(&mut self, spec: &ContainersSpec, root: &str, problems: &mut Problems) {
        let count: usize = port_ranges(&spec.ports).map(|(_, it)| it.container.len()).sum();
        self.ports += if count > MAX_PORTS { 0 } else { count };
        if count > MAX_PORTS {
            let hint = "allowed: 131072 per object, counting each port of a range";
            problems.error(format!("{root}.ports"), format!("too many ports: {count}"), hint);
        } else if count > 0 && self.ports > MAX_REQUEST_PORTS {
            let message = format!("too many ports in one request: {}", self.ports);
            problems.error(
                format!("{root}.ports"),
                message,
                "allowed: 524288; apply fewer objects at once",
            );
        }
        let Some(placement) = &spec.placement else { return };
        let (constraints, affinity) = (&placement.constraints, &placement.affinity);
        for (field, index, text) in regular_expressions(constraints, affinity, MAX_RULES) {
            if let Err(error) = self.patterns.regex(&text) {
                let path = format!("{root}.placement.{field}[{index}]");
                problems.error(path, format!("cannot use the regular expression: {error}"), "");
            }
        }
    }
}
