//! The output of a failing health check, as it goes into a status.
//!
//! A check often prints its arguments or its environment, and statuses are stored unencrypted and sent with alerts. So
//! everything that the container was given is masked in it.

use smr_model::EngineSpec;

/// Characters of the output that are shown.
const LONGEST: usize = 200;
/// Shorter values are no secrets, and masking them would leave nothing to read.
const SHORTEST_SECRET: usize = 4;
const MASK: &str = "******";

/// Says that the health check of a container fails, with the last line of its output.
pub(crate) fn describe(output: &str, spec: &EngineSpec) -> String {
    let Some(line) = output.lines().map(str::trim).rfind(|line| !line.is_empty()) else {
        return "the health check fails without output".to_owned();
    };
    let line = masked(line, spec);
    let mut shown: String = line.chars().filter(|c| !c.is_control()).take(LONGEST).collect();
    if line.chars().count() > LONGEST {
        shown.push_str("...");
    }
    format!("the health check fails: {shown}")
}

fn masked(line: &str, spec: &EngineSpec) -> String {
    let variables = spec.env.iter().filter_map(|it| Some(it.split_once('=')?.1));
    let files = spec.files.iter().chain(spec.directories.iter().flat_map(|it| &it.files));
    let contents = files.map(|file| file.content.as_str());
    let arguments = spec.healthcheck.iter().flat_map(|check| &check.command).skip(1);
    let given = variables.chain(contents).chain(arguments.map(String::as_str));
    let mut secrets: Vec<&str> = given.flat_map(str::lines).map(str::trim).collect();
    secrets.retain(|secret| secret.len() >= SHORTEST_SECRET && line.contains(secret));
    // Longest first: masking a part of another value would leave the rest of that one readable.
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    secrets.into_iter().fold(line.to_owned(), |line, secret| line.replace(secret, MASK))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_is_shown_without_values_of_the_container() {
        let env = ["USER=shop", "PASSWORD=shop-s3cret", "N=1"].map(str::to_owned).into();
        let spec = EngineSpec { env, ..EngineSpec::default() };
        assert_eq!(
            describe("connecting\nerror 1: shop-s3cret is refused\x1b\n\n", &spec),
            "the health check fails: error 1: ****** is refused"
        );
        assert_eq!(describe(" \n", &spec), "the health check fails without output");
        assert!(describe(&"x".repeat(4096), &spec).len() < 240);
    }
}
