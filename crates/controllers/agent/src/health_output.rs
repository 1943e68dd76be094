//! Formats the output of a failing health check for a status.
//!
//! A check often prints its arguments or environment, and statuses are stored unencrypted and sent
//! with alerts. So the container's environment values, file contents and check arguments are
//! masked.

use smr_model::EngineSpec;

/// Maximum number of output characters shown.
const MAX_OUTPUT_CHARS: usize = 200;
/// Minimum length of a masked value. Masking shorter ones would make the output unreadable.
const MIN_SECRET_LEN: usize = 4;
const MASK: &str = "******";

/// Returns a failure message with the last line of the health check's output.
pub(crate) fn describe(output: &str, spec: &EngineSpec) -> String {
    let Some(line) = output.lines().map(str::trim).rfind(|line| !line.is_empty()) else {
        return "the health check failed with no output".to_owned();
    };
    let line = masked(line, spec);
    let mut excerpt: String =
        line.chars().filter(|c| !c.is_control()).take(MAX_OUTPUT_CHARS).collect();
    if line.chars().count() > MAX_OUTPUT_CHARS {
        excerpt.push_str("...");
    }
    format!("the health check failed: {excerpt}")
}

fn masked(line: &str, spec: &EngineSpec) -> String {
    let variables = spec.env.iter().filter_map(|it| Some(it.split_once('=')?.1));
    let files = spec.files.iter().chain(spec.directories.iter().flat_map(|it| &it.files));
    let contents = files.map(|file| file.content.as_str());
    let arguments = spec.healthcheck.iter().flat_map(|check| &check.command).skip(1);
    let values = variables.chain(contents).chain(arguments.map(String::as_str));
    let mut secrets: Vec<&str> = values.flat_map(str::lines).map(str::trim).collect();
    secrets.retain(|secret| secret.len() >= MIN_SECRET_LEN && line.contains(secret));
    // Longest first: masking a part of another value would leave the rest of that one readable.
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    secrets.into_iter().fold(line.to_owned(), |line, secret| line.replace(secret, MASK))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_is_shown_with_container_values_redacted() {
        let env = ["USER=shop", "PASSWORD=shop-s3cret", "N=1"].map(str::to_owned).into();
        let spec = EngineSpec { env, ..EngineSpec::default() };
        assert_eq!(
            describe("connecting\nerror 1: shop-s3cret is refused\x1b\n\n", &spec),
            "the health check failed: error 1: ****** is refused"
        );
        assert_eq!(describe(" \n", &spec), "the health check failed with no output");
        assert!(describe(&"x".repeat(4096), &spec).len() < 240);
    }
}
