//! Parse errors of `placement` rules.

/// An error in a constraint or affinity. Columns are 1-based and count characters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConstraintError {
    /// The rule is empty.
    #[error("is empty; expected a rule such as `node.labels.zone==eu`")]
    Empty,
    /// The operator is missing or invalid.
    #[error("column {column}: {}; {allowed}", operator(found, allowed))]
    Operator {
        /// Column where the operator is, or was expected.
        column: usize,
        /// The operator as given; empty when there is none.
        found: String,
        /// Hint listing the valid operators.
        allowed: String,
    },
    /// The attribute is missing.
    #[error(
        "column {column}: an attribute is missing; expected a rule such as `node.labels.zone==eu`"
    )]
    NoAttribute {
        /// Column where it was expected.
        column: usize,
    },
    /// Unknown attribute.
    #[error("column {column}: `{name}` is not an attribute; {hint}")]
    Attribute {
        /// Start column.
        column: usize,
        /// The attribute as given.
        name: String,
        /// A suggestion, or the list of valid attributes.
        hint: String,
    },
    /// `node.labels.` without a name.
    #[error("column {column}: the label name is missing")]
    NoLabel {
        /// Column where the name was expected.
        column: usize,
    },
    /// The value is missing.
    #[error("column {column}: a value is missing")]
    NoValue {
        /// Column where it was expected.
        column: usize,
    },
    /// The value is invalid for the attribute.
    #[error("column {column}: `{value}`: {allowed}")]
    Value {
        /// Start column.
        column: usize,
        /// The value as given.
        value: String,
        /// Hint describing valid values.
        allowed: String,
    },
    /// The affinity target is neither an object nor a label.
    #[error("column {column}: {}; {hint}", target_text(target))]
    Target {
        /// Start column.
        column: usize,
        /// The target as given.
        target: String,
        /// Hint describing valid targets.
        hint: String,
    },
}

fn target_text(target: &str) -> String {
    match target {
        "" => "the affinity target is missing".to_owned(),
        target => format!("invalid affinity target `{target}`"),
    }
}

fn operator(found: &str, allowed: &str) -> String {
    match found {
        "" => "an operator is missing".to_owned(),
        found if allowed.starts_with("allowed") || allowed.starts_with("did you mean") => {
            format!("`{found}` is not an operator")
        }
        found => format!("`{found}` is not allowed here"),
    }
}
