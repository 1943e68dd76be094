//! Formats the output of a failing health check for a status.
//!
//! A check often prints its arguments or environment, and statuses are stored unencrypted and sent
//! with alerts. So the output is masked, and only then shortened.

use smr_model::Mask;

use crate::render::is_program_path;

/// Maximum number of output characters shown.
const MAX_OUTPUT_CHARS: usize = 200;

/// Returns a failure message with the last line of the health check's output. `mask` lacks the
/// `command` of a check that comes from the image.
pub fn describe_failed_check(output: &str, command: &[String], mask: &Mask) -> String {
    let Some(line) = output.lines().map(str::trim).rfind(|line| !line.is_empty()) else {
        return "the health check failed with no output".to_owned();
    };

    let (mut mask, mut of_image) = (mask.clone(), Mask::default());
    for word in command.iter().filter(|word| !is_program_path(word)) {
        of_image.add_input("the image's health check", word);
    }
    mask.merge(&of_image);

    let (line, fields) = mask.hide(line);
    let mut excerpt: String =
        line.chars().filter(|c| !c.is_control()).take(MAX_OUTPUT_CHARS).collect();
    if line.chars().count() > MAX_OUTPUT_CHARS {
        excerpt.push_str("...");
    }
    format!("the health check failed: {excerpt}{fields}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_is_shown_with_container_values_redacted() {
        let mut mask = Mask::default();
        mask.add_input("spec.envs[0]", "shop-s3cret");
        assert_eq!(
            describe_failed_check(
                "connecting\nerror 1: shop-s3cret is refused\x1b\n\n",
                &[],
                &mask
            ),
            "the health check failed: error 1: ****** is refused (masked: spec.envs[0])"
        );
        assert_eq!(
            describe_failed_check(" \n", &[], &mask),
            "the health check failed with no output"
        );
        assert!(describe_failed_check(&"x".repeat(4096), &[], &mask).len() < 240);
    }

    #[test]
    fn the_command_of_an_image_is_redacted_too() {
        let command = ["/bin/sh", "-c", "s3cret-check"].map(str::to_owned);
        assert_eq!(
            describe_failed_check("/bin/sh: s3cret-check: not found", &command, &Mask::default()),
            "the health check failed: /bin/sh: ******: not found (masked: the image's health check)"
        );
    }
}
