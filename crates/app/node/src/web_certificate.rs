//! The dashboard's certificate, reloaded when its files change.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use smr_config::DashboardFiles;
use smr_pki::WebCertificate;

/// Minimum interval between checks of the files, which happen on new connections.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A certificate loaded from files.
pub(crate) struct CertificateFiles {
    files: DashboardFiles,
    state: Mutex<State>,
}

struct State {
    /// The files' metadata when they were last read.
    stamps: [Stamp; 2],
    last_check: Instant,
    certificate: Arc<WebCertificate>,
}

/// Inode, size and modification time, which change when a file is written or replaced.
type Stamp = Option<(u64, u64, i64, i64)>;

impl CertificateFiles {
    /// Loads the files for the first time.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid, or if the key does not match the certificate.
    pub(crate) fn open(files: &DashboardFiles) -> anyhow::Result<Self> {
        let stamps = stamps(files);
        let certificate = Arc::new(read(files)?);
        let state = State { stamps, last_check: Instant::now(), certificate };
        Ok(Self { files: files.clone(), state: Mutex::new(state) })
    }

    /// Returns the certificate for a connection made at `now`.
    pub(crate) fn current(&self, now: Instant) -> Arc<WebCertificate> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if now.duration_since(state.last_check) >= CHECK_INTERVAL {
            state.last_check = now;
            let stamps = stamps(&self.files);
            if stamps != state.stamps {
                state.stamps = stamps;
                match read(&self.files) {
                    Ok(certificate) => {
                        tracing::info!(until = %certificate.not_after(), "reloaded the dashboard certificate");
                        state.certificate = Arc::new(certificate);
                    }
                    // Possibly only one of the two files has been updated so far.
                    Err(error) => tracing::warn!(
                        error = format!("{error:#}"),
                        "the changed dashboard certificate files cannot be used; keeping the previous certificate"
                    ),
                }
            }
        }
        Arc::clone(&state.certificate)
    }
}

fn stamps(files: &DashboardFiles) -> [Stamp; 2] {
    [&files.certificate, &files.key].map(|file| {
        let it = fs::metadata(file).ok()?;
        Some((it.ino(), it.size(), it.mtime(), it.mtime_nsec()))
    })
}

fn read(files: &DashboardFiles) -> anyhow::Result<WebCertificate> {
    let bytes = |file: &Path, key: &str| {
        fs::read(file).with_context(|| format!("cannot read `{}` (`{key}`)", file.display()))
    };
    let certificate = bytes(&files.certificate, "dashboard.certificate")?;
    let key = bytes(&files.key, "dashboard.key")?;
    let quoted = |file: &Path| format!("`{}`", file.display());
    let read = WebCertificate::from_pem(
        (&certificate, &quoted(&files.certificate)),
        (&key, &quoted(&files.key)),
    );
    read.with_context(|| {
        let path = files.certificate.display();
        format!("cannot use the certificate `{path}` (`dashboard.certificate`)")
    })
}

#[cfg(test)]
mod tests {
    use smr_pki::{Authority, ExposeSecret as _, Subject};

    use super::*;

    /// Returns a PEM certificate and key for a name.
    fn made(name: &str) -> (String, String) {
        let now = jiff::Timestamp::now();
        let authority = Authority::create(Duration::from_hours(48), now).unwrap();
        let subject = Subject::node("n", &[name.to_owned()], &[]).unwrap();
        let made = authority.issue(&subject, Duration::from_hours(24), now).unwrap();
        (made.certificate_pem(), made.key().to_pem().expose_secret().to_owned())
    }

    #[test]
    fn a_new_certificate_is_loaded_as_soon_as_it_is_complete() {
        let dir = tempfile::TempDir::new().unwrap();
        let files = DashboardFiles {
            certificate: dir.path().join("web.crt"),
            key: dir.path().join("web.key"),
        };
        let missing = format!("{:#}", CertificateFiles::open(&files).err().unwrap());
        assert!(missing.contains("web.crt` (`dashboard.certificate`): No such file"), "{missing}");
        let (old, new) = (made("old.example"), made("new.example"));
        fs::write(&files.certificate, &old.0).unwrap();
        fs::write(&files.key, &new.1).unwrap();
        let wrong = format!("{:#}", CertificateFiles::open(&files).err().unwrap());
        assert!(wrong.ends_with("web.key` does not match its certificate"), "{wrong}");

        fs::write(&files.key, &old.1).unwrap();
        let it = CertificateFiles::open(&files).unwrap();
        let has = |after: u64, name: &str| {
            let now = Instant::now() + CHECK_INTERVAL * u32::try_from(after).unwrap();
            it.current(now).names().iter().any(|it| it == name)
        };
        assert!(has(1, "old.example"));
        // Renew by replacing the files, one after the other.
        let put = |place: &Path, text: &str| {
            let new = dir.path().join("new");
            fs::write(&new, text).unwrap();
            fs::rename(&new, place).unwrap();
        };
        put(&files.certificate, &new.0);
        assert!(has(2, "old.example"), "the key is still the old one");
        put(&files.key, &new.1);
        assert!(has(3, "new.example"));
        fs::remove_file(&files.key).unwrap();
        assert!(has(4, "new.example"), "what works goes on");
    }
}
