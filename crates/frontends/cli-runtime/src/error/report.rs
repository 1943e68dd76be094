//! How an error is printed, and the exit code that it causes.

use std::{error::Error as StdError, fmt::Write as _};

use smr_wire::{Code, ErrorDetail};

use super::{
    Error, exit,
    wording::{count, definition_errors},
};

impl Error {
    /// Returns the exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Client(err) if err.is_unreachable() => exit::UNREACHABLE,
            Self::EditRejected { source, .. } | Self::NotDrained { source } => source.exit_code(),
            Self::Usage { .. } => exit::USAGE,
            Self::BrokenPipe => exit::DONE,
            Self::Serialise { .. } => exit::BUG,
            _ => exit::REFUSED,
        }
    }

    /// Returns the first line of the report. Several definition errors are only counted here,
    /// because each gets its own line.
    fn headline(&self) -> String {
        let Self::Client(smr_client::Error::Api(err)) = self else { return self.to_string() };
        match definition_errors(err).as_slice() {
            [] => err.to_string(),
            [only] => only.to_string(),
            several => format!("{} in the definitions", count(several.len(), "error")),
        }
    }

    /// Returns the detail lines below the headline, such as individual errors or unmet conditions.
    fn lines(&self) -> Vec<String> {
        match self {
            Self::Client(smr_client::Error::Api(err)) => {
                let single = definition_errors(err).len() == 1;
                let is_listed = |detail: &&ErrorDetail| !(single && detail.is_error());
                err.details.iter().filter(is_listed).map(ToString::to_string).collect()
            }
            Self::Config(errors) if errors.problems().len() > 1 => {
                errors.problems().iter().map(ToString::to_string).collect()
            }
            Self::Definitions { issues } | Self::Variables { issues } => issues.clone(),
            Self::WaitTimeout { missing: lines, .. }
            | Self::DataKeyTimeout { nodes: lines, .. }
            | Self::CaRotationTimeout { nodes: lines, .. } => lines.clone(),
            Self::NetworkRangeInUse { reasons, .. } => reasons.clone(),
            Self::ReplicasFailed { failed }
            | Self::ServiceDown { failed, .. }
            | Self::CreationFailed { failed }
            | Self::CertificatesFailed { failed } => failed.clone(),
            Self::ContainerExited { log, .. } => log.lines().map(str::to_owned).collect(),
            Self::UpgradeRefused { lines }
            | Self::Machine { lines, .. }
            | Self::ExitedBeforeReady { lines, .. }
            | Self::NotStopped { replicas: lines } => lines.clone(),
            Self::UpgradeStopped { missing, .. } => missing.clone(),
            Self::EditRejected { source, .. } => source.lines(),
            _ => Vec::new(),
        }
    }

    /// Returns whether the cluster responded with "not found".
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Client(err) if err.code() == Some(Code::NotFound))
    }

    /// Formats the message, causes, details and hint for standard error.
    pub fn report(&self) -> String {
        let mut text = format!("error: {}\n", self.headline());
        let mut cause = self.source();
        if let Self::EditRejected { source, .. } = self {
            let _ = writeln!(text, "  caused by: {}", source.headline());
            cause = source.source();
        }
        while let Some(err) = cause {
            let _ = writeln!(text, "  caused by: {err}");
            cause = err.source();
        }
        for line in self.lines() {
            let _ = writeln!(text, "  {line}");
        }
        if let Some(hint) = self.hint() {
            let _ = writeln!(text, "hint: {hint}");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use smr_wire::ApiError;

    use super::*;

    #[test]
    fn a_report_has_message_errors_and_hint() {
        let details = vec![
            ErrorDetail {
                file: "web.yaml".into(),
                document: 1,
                line: 4,
                column: 7,
                path: "spec.ports[0].host".into(),
                message: "`x` is not a port".into(),
                hint: Some("use 1 to 65535".into()),
                severity: None,
            },
            ErrorDetail { document: 2, message: "no kind".into(), ..ErrorDetail::default() },
        ];
        let err = ApiError::new(Code::Invalid, "2 errors in the definitions")
            .details(details)
            .hint("see `smrctl explain containers`");
        assert_eq!(
            Error::from(err).report(),
            "error: 2 errors in the definitions\n  \
             web.yaml:4:7: spec.ports[0].host: `x` is not a port; use 1 to 65535\n   \
             (document 2): no kind\n\
             hint: see `smrctl explain containers`\n"
        );
    }

    #[test]
    fn a_single_error_is_printed_once_with_warnings_below_it() {
        let detail = |line, message: &str| ErrorDetail {
            file: "a.yaml".into(),
            line,
            column: 1,
            message: message.into(),
            hint: Some("do".into()),
            ..ErrorDetail::default()
        };
        let err = |details| {
            let message = "a.yaml:2:1: is missing";
            Error::from(ApiError::new(Code::Invalid, message).details(details)).report()
        };
        let one = "error: a.yaml:2:1: is missing; do\n";
        assert_eq!(err(vec![detail(2, "is missing")]), one);
        assert_eq!(
            err(vec![detail(1, "warning: unknown"), detail(2, "is missing")]),
            format!("{one}  a.yaml:1:1: warning: unknown; do\n")
        );
        let edited = Error::EditRejected {
            path: "kept".into(),
            source: Box::new(
                ApiError::new(Code::Invalid, "x").details(vec![detail(2, "is missing")]).into(),
            ),
        };
        assert_eq!(
            edited.report(),
            "error: the edited definition was rejected; it is saved in `kept`\n  \
             caused by: a.yaml:2:1: is missing; do\nhint: fix it and run `smrctl apply kept`\n"
        );
    }

    #[test]
    fn ambiguous_replica_candidates_are_listed() {
        let several = |number: u32| {
            let replicas = (1..=number).map(|index| format!("a-{index}")).collect();
            Error::SeveralReplicas { resource: "containers/shop/a".into(), replicas }.report()
        };
        assert_eq!(
            several(2),
            "error: `containers/shop/a` has 2 replicas: a-1, a-2\nhint: specify one of them\n"
        );
        assert!(several(12).contains("a-10 and 2 more\n"));
    }

    #[test]
    fn exit_codes_distinguish_rejected_from_unreachable() {
        let unreachable = smr_client::Error::Timeout {
            url: "https://a:1".into(),
            after: std::time::Duration::from_secs(5),
        };
        assert_eq!(Error::from(unreachable).exit_code(), 3);
        assert_eq!(Error::from(ApiError::new(Code::NotFound, "x")).exit_code(), 1);
        assert_eq!(Error::usage("x", "y").exit_code(), 2);
        assert_eq!(Error::BrokenPipe.exit_code(), 0);
    }
}
