//! Integer arithmetic, defaults and conditionals.

use gotmpl::Value;

use super::{Environment, Function, Outcome, at_least, exactly, integer, wrong_type};

pub(super) const FUNCTIONS: &[Function] = &[
    exactly("add", 2, |_, a| Ok(Value::Int(integer(a, 0)?.wrapping_add(integer(a, 1)?)))),
    exactly("sub", 2, |_, a| Ok(Value::Int(integer(a, 0)?.wrapping_sub(integer(a, 1)?)))),
    exactly("mul", 2, |_, a| Ok(Value::Int(integer(a, 0)?.wrapping_mul(integer(a, 1)?)))),
    exactly("div", 2, |_, a| {
        let (left, right) = (integer(a, 0)?, integer(a, 1)?);
        Ok(Value::Int(if right == 0 { 0 } else { left.wrapping_div(right) }))
    }),
    exactly("mod", 2, |_, a| {
        let (left, right) = (integer(a, 0)?, integer(a, 1)?);
        Ok(Value::Int(if right == 0 { 0 } else { left.wrapping_rem(right) }))
    }),
    exactly("max", 2, |_, a| Ok(Value::Int(integer(a, 0)?.max(integer(a, 1)?)))),
    exactly("min", 2, |_, a| Ok(Value::Int(integer(a, 0)?.min(integer(a, 1)?)))),
    exactly("default", 2, |_, a| Ok(if is_blank(&a[1]) { a[0].clone() } else { a[1].clone() })),
    exactly("empty", 1, |_, a| Ok(Value::Bool(!a[0].is_truthy()))),
    at_least("coalesce", 0, |_, a| {
        Ok(a.iter().find(|value| !is_blank(value)).cloned().unwrap_or(Value::Nil))
    }),
    exactly("ternary", 3, ternary),
];

/// Returns whether `default`, `coalesce` and `compact` skip this value.
pub(super) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Nil => true,
        Value::String(text) => text.is_empty(),
        _ => false,
    }
}

fn ternary(_: &Environment, arguments: &[Value]) -> Outcome {
    match arguments[0] {
        Value::Bool(true) => Ok(arguments[1].clone()),
        Value::Bool(false) => Ok(arguments[2].clone()),
        ref other => Err(wrong_type(0, "a bool", other)),
    }
}
