//! The trusted CAs.

use std::{
    env,
    fs::{self, File},
    io::Read as _,
    path::PathBuf,
};

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};

/// Locations of the system's CA bundle on Linux distributions.
const BUNDLE_PATHS: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];
/// The most entries of `SSL_CERT_DIR` that are read. A distribution has about 300.
const MAX_FILES: usize = 4096;
/// The most bytes that are read from all files together. A distribution has less than 1 MiB.
const MAX_BYTES: u64 = 16 << 20;

/// A set of trusted CAs.
#[derive(Debug, Clone)]
pub struct Trust {
    pub(crate) roots: RootCertStore,
    certificates: Vec<CertificateDer<'static>>,
}

/// How many certificates of a PEM text could be used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Added {
    /// Those that are now trusted.
    pub valid: usize,
    /// Those that were skipped.
    pub invalid: usize,
}

impl Trust {
    /// Returns the built-in public CAs and those of the system: its bundle, or `SSL_CERT_FILE` in
    /// its place, and the files in the directories of `SSL_CERT_DIR`.
    ///
    /// The files are read on every call, so that a new CA needs no restart. What cannot be read is
    /// skipped: one bad certificate must not break the connections that need another.
    pub fn load() -> Self {
        let mut trust = Self { roots: RootCertStore::empty(), certificates: Vec::new() };
        for certificate in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
            trust.add(certificate.clone());
        }
        let mut left = MAX_BYTES;
        // The image has no bundle of its own.
        let host = Some(smr_host::Host::get()).filter(|it| it.is_image() && bundle().is_none());
        let of_host = host.and_then(|it| it.enter(|| File::open(bundle()?).ok()));
        for file in system_files().filter_map(|path| File::open(path).ok()).chain(of_host) {
            let mut pem = Vec::new();
            left -= file.take(left).read_to_end(&mut pem).unwrap_or(0) as u64;
            trust.add_pem(&pem);
        }
        trust
    }

    /// Also trusts the certificates in a PEM text.
    pub fn add_pem(&mut self, pem: &[u8]) -> Added {
        let mut added = Added::default();
        for certificate in CertificateDer::pem_slice_iter(pem) {
            if certificate.is_ok_and(|it| self.add(it)) {
                added.valid += 1;
            } else {
                added.invalid += 1;
            }
        }
        added
    }

    /// Returns the certificates in DER, for a library that makes its own TLS connections.
    pub fn certificates(&self) -> impl Iterator<Item = &[u8]> {
        self.certificates.iter().map(AsRef::as_ref)
    }

    /// Returns whether the certificate is valid.
    fn add(&mut self, certificate: CertificateDer<'static>) -> bool {
        if self.certificates.contains(&certificate) {
            return true;
        }
        let is_valid = self.roots.add(certificate.clone()).is_ok();
        self.certificates.extend(is_valid.then_some(certificate));
        is_valid
    }
}

fn bundle() -> Option<PathBuf> {
    let named = env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    named.into_iter().chain(BUNDLE_PATHS.map(PathBuf::from)).find(|it| it.is_file())
}

/// Returns only regular files, because opening a pipe would block.
fn system_files() -> impl Iterator<Item = PathBuf> {
    let directories: Vec<_> =
        env::split_paths(&env::var_os("SSL_CERT_DIR").unwrap_or_default()).collect();
    let entries = directories.into_iter().filter_map(|it| fs::read_dir(it).ok()).flatten();
    let paths = entries.take(MAX_FILES).filter_map(|entry| Some(entry.ok()?.path()));
    bundle().into_iter().chain(paths.filter(|path| path.is_file()))
}
