//! Verifies the certificate of a target outside the cluster.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};

use crate::TargetCas;

/// How soon a CA that was added to the system counts.
const SYSTEM_CAS_LIFETIME: Duration = Duration::from_secs(30);

static SYSTEM_CAS: Mutex<Option<(Instant, Arc<RootCertStore>)>> = Mutex::new(None);

#[derive(Debug)]
pub(crate) struct TargetVerifier {
    roots: Arc<RootCertStore>,
    /// The route's own certificates. A self-signed one often has no name, or is marked as a CA, and
    /// path validation refuses both. So a target may also show exactly one of these.
    pinned: Vec<CertificateDer<'static>>,
    /// The target's own name or address. Its certificate may be for that, or for the route's host.
    name: Option<ServerName<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl TargetVerifier {
    /// Creates the verifier for the target at `HOST:PORT`.
    pub(crate) async fn new(target: &str, cas: &TargetCas) -> io::Result<Self> {
        let (roots, pinned) = match cas {
            TargetCas::Public => (tokio::task::spawn_blocking(system_cas).await?, Vec::new()),
            TargetCas::Pem(pem) => {
                let own: Vec<_> =
                    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
                (root_store(own.iter().cloned()), own)
            }
        };

        let host = target.rsplit_once(':').map_or(target, |(host, _)| host);
        let name = host.trim_matches(['[', ']']).to_owned().try_into().ok();
        let algorithms = smr_https::provider().signature_verification_algorithms;
        Ok(Self { roots, pinned, name, algorithms })
    }
}

/// Returns the public CAs and those of the system. Blocks while it reads their files.
fn system_cas() -> Arc<RootCertStore> {
    let mut cached = SYSTEM_CAS.lock();
    cached.take_if(|(loaded, _)| loaded.elapsed() > SYSTEM_CAS_LIFETIME);

    let (_, roots) = cached.get_or_insert_with(|| {
        let trust = smr_https::Trust::load();
        (Instant::now(), root_store(trust.certificates().map(CertificateDer::from)))
    });
    Arc::clone(roots)
}

fn root_store<'a>(certificates: impl Iterator<Item = CertificateDer<'a>>) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    Arc::new(roots)
}

impl ServerCertVerifier for TargetVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        route_host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.pinned.iter().any(|own| own.as_ref() == certificate.as_ref()) {
            return Ok(ServerCertVerified::assertion());
        }

        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )?;

        if self.name.as_ref().is_none_or(|name| verify_server_name(&parsed, name).is_err()) {
            verify_server_name(&parsed, route_host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Returns the cause and the way out, if a connection has failed because of the certificate.
pub(crate) fn distrust(error: &io::Error) -> Option<&'static str> {
    let Error::InvalidCertificate(error) = error.get_ref()?.downcast_ref()? else { return None };

    Some(match error {
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => {
            "the certificate of the target has expired, or is not valid yet; renew it, or set `verify: false`"
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "the certificate of the target is for another name; use that name in `target`, or set `verify: false`"
        }
        _ => {
            "the certificate of the target is not trusted; put it or its CA into `caCertificate`, or set `verify: false`"
        }
    })
}
