//! Short-lived tokens of cloud registries, recognized by their fixed user names.

use super::Credential;

impl Credential {
    /// Returns a warning with the lifetime and an alternative if the password is a short-lived
    /// token.
    pub fn expiry_warning(&self) -> Option<String> {
        let (issuer, lifetime, hint) = match self.username.as_str() {
            "AWS" => ("Amazon ECR", "12 hours", "schedule this login to repeat every 6 hours"),
            "oauth2accesstoken" | "_dcgcloud_token" => (
                "Google Cloud",
                "an hour",
                "use a service account key with `--username _json_key_base64`",
            ),
            "00000000-0000-0000-0000-000000000000" => (
                "Azure",
                "3 hours",
                "use a service principal, or a token from `az acr token create`",
            ),
            _ => return None,
        };
        Some(format!(
            "this {issuer} token expires within {lifetime}, after which pulls will fail; {hint}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_lived_tokens_have_a_warning() {
        let warning = |user: &str| {
            Credential { username: user.to_owned(), password: "s3cret".into() }.expiry_warning()
        };
        assert!(warning("AWS").unwrap().contains("12 hours"));
        assert!(warning("oauth2accesstoken").unwrap().contains("service account"));
        assert!(warning("00000000-0000-0000-0000-000000000000").unwrap().contains("Azure"));
        assert_eq!(["ci", "_json_key_base64"].map(warning), [None, None]);
    }
}
