//! Explains TLS handshake failures to operators.

use std::{error::Error, io, time::Duration};

use jiff::{SignedDuration, Timestamp};
use rustls::{CertificateError, Error as TlsError, pki_types::UnixTime};

/// Explains a connection failure caused by the rejection of either side's certificate. Returns
/// `None` for other errors.
pub fn explain_handshake(error: &(dyn Error + 'static)) -> Option<String> {
    match find(error) {
        Some(TlsError::InvalidCertificate(problem)) => explain_certificate(problem),
        Some(TlsError::AlertReceived(alert)) => explain_alert(&format!("{alert:?}")),
        Some(TlsError::NoCertificatesPresented) => {
            Some("the peer presented no certificate".to_owned())
        }
        Some(_) => None,
        None => explain_alert(&find_alert(error)?),
    }
}

/// Returns whether the peer has refused our certificate as revoked, expired or of another CA.
pub fn is_certificate_refused(error: &(dyn Error + 'static)) -> bool {
    let alert = match find(error) {
        Some(TlsError::AlertReceived(alert)) => Some(format!("{alert:?}")),
        _ => find_alert(error),
    };
    matches!(
        alert.as_deref(),
        Some("CertificateRevoked" | "CertificateExpired" | "UnknownCA" | "DecryptError")
    )
}

/// Finds the name of a TLS alert in the error text, because HTTP/2 keeps only the message of the
/// underlying error.
fn find_alert(error: &(dyn Error + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        let text = error.to_string();
        if let Some((_, alert)) = text.split_once("received fatal alert: ") {
            let name = alert.split(|c: char| !c.is_ascii_alphanumeric()).next();
            return name.map(str::to_owned);
        }
        next = error.source();
    }
    None
}

/// Finds a rustls error in the chain. An `io::Error` exposes its inner error through `get_ref`, not
/// `source`.
fn find<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a TlsError> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        next = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(inner) => Some(inner as &'a (dyn Error + 'static)),
            None => error.source(),
        };
    }
    None
}

fn explain_certificate(problem: &CertificateError) -> Option<String> {
    Some(match problem {
        CertificateError::NotValidYetContext { time, not_before } => format!(
            "the peer's certificate is not valid before {}, and this machine's clock says {}; compare the clocks of \
             both machines",
            to_timestamp(*not_before),
            to_timestamp(*time)
        ),
        CertificateError::ExpiredContext { time, not_after } => format!(
            "the peer's certificate expired at {}, and this machine's clock says {}",
            to_timestamp(*not_after),
            to_timestamp(*time)
        ),
        CertificateError::Revoked => "the peer's certificate was revoked".to_owned(),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the peer's certificate was not signed by a CA of this cluster".to_owned()
        }
        CertificateError::NotValidForNameContext { expected, .. } => format!(
            "the peer's certificate is not valid for `{}`; use an address that it covers, or add this one to \
             `node.domains` or `node.ips` on that node",
            expected.to_str()
        ),
        CertificateError::Other(other) => other.0.to_string(),
        _ => return None,
    })
}

/// Explains a TLS alert, given its name.
fn explain_alert(alert: &str) -> Option<String> {
    let text = match alert {
        "CertificateExpired" => {
            "the peer reports that our certificate has expired or is not valid yet; compare the clocks of both \
             machines"
        }
        "CertificateRevoked" => {
            "the peer reports that our certificate was revoked: this node, user or join token was removed from the \
             cluster"
        }
        "UnknownCA" | "DecryptError" => {
            "the peer does not trust the CA that signed our certificate: the certificate is from another cluster, or \
             its CA was replaced"
        }
        "CertificateUnknown" => {
            "the peer does not accept our certificate for the service at this address"
        }
        "CertificateRequired" => "the peer requires a certificate issued by the cluster",
        _ => return None,
    };
    Some(text.to_owned())
}

fn to_timestamp(time: UnixTime) -> Timestamp {
    SignedDuration::try_from(Duration::from_secs(time.as_secs()))
        .ok()
        .and_then(|since| Timestamp::UNIX_EPOCH.checked_add(since).ok())
        .unwrap_or(Timestamp::MAX)
}
