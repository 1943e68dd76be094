//! Git over SSH: runs a program on the server and connects to its stdin and stdout.

use std::{
    borrow::Cow,
    io::{self, Read, Write},
    sync::{Arc, PoisonError},
};

use bytes::Bytes;
use russh::{
    ChannelMsg, Preferred, client,
    keys::{
        Algorithm, HashAlg, PrivateKeyWithHashAlg, PublicKey, PublicKeyOrCertificate,
        decode_secret_key,
    },
};
use secrecy::ExposeSecret as _;

use super::Session;
use crate::{Credentials, Error};

const DEFAULT_PORT: u16 = 22;
/// The default SSH user of Git servers.
const DEFAULT_USER: &str = "git";
/// Maximum length of the server's stderr output to keep.
const MAX_STDERR: usize = 500;

/// A program running on the server.
pub(super) struct Channel {
    session: Arc<Session>,
    /// Dropping this handle closes the connection.
    _handle: client::Handle<HostKeyVerifier>,
    channel: russh::Channel<client::Msg>,
    unread: Bytes,
    has_responded: bool,
    /// The program's stderr, which explains a missing response.
    stderr: String,
}

impl Channel {
    pub(super) fn open(session: Arc<Session>, program: &str) -> io::Result<Self> {
        let command = format!("{program} '{}'", session.source.address.path.replace('\'', r"'\''"));
        let (handle, channel) = session.wait(async {
            let handle = connect(&session).await?;
            let failed = |error: russh::Error| session.unreachable(error);
            let channel = handle.channel_open_session().await.map_err(failed)?;
            channel.exec(true, command).await.map_err(failed)?;
            Ok((handle, channel))
        })?;
        Ok(Self {
            session,
            _handle: handle,
            channel,
            unread: Bytes::new(),
            has_responded: false,
            stderr: String::new(),
        })
    }
}

async fn connect(session: &Arc<Session>) -> Result<client::Handle<HostKeyVerifier>, Error> {
    let source = &session.source;
    let address = &source.address;
    let Credentials::Key { private_key, passphrase } = &source.credentials else {
        return Err(Error::Unauthorized {
            address: session.address(),
            who: "anonymous users".to_owned(),
            remedy: "set `certKeyRef` to a `certkey` object with a private key",
        });
    };
    let passphrase = passphrase.as_ref().map(|it| it.expose_secret());
    let key = decode_secret_key(private_key.expose_secret(), passphrase)
        .map_err(|error| Error::Key { why: error.to_string() })?;
    let known = source.host_key.clone();
    let mut config = client::Config::default();
    config.preferred = preferred(known.as_deref());
    let target = (address.host.as_str(), address.port.unwrap_or(DEFAULT_PORT));
    let guard = HostKeyVerifier { session: Arc::clone(session), known: known.clone() };
    let connected = client::connect(Arc::new(config), target, guard).await;
    let mut handle = connected.map_err(|error| {
        let presented = session.host_key.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match (known, presented) {
            (Some(known), Some(found)) if !is_same_key(&known, &found) => Error::HostKeyChanged {
                host: address.host.clone(),
                known: fingerprint(&known),
                found: fingerprint(&found),
            },
            _ => session.unreachable(error),
        }
    })?;
    let failed = |error: russh::Error| session.unreachable(error);
    let hash = handle.best_supported_rsa_hash().await.map_err(failed)?.flatten();
    let key = PrivateKeyWithHashAlg::new(Arc::new(key), hash);
    let user = if address.user.is_empty() { DEFAULT_USER } else { &address.user };
    let outcome = handle.authenticate_publickey(user, key).await.map_err(failed)?;
    if !outcome.success() {
        return Err(Error::Unauthorized {
            address: session.address(),
            who: format!("user `{user}` with this key"),
            remedy: "add the public key to the repository, for example as a deploy key",
        });
    }
    Ok(handle)
}

/// Prefers the algorithm of the known host key, since a server may have several keys.
fn preferred(known: Option<&str>) -> Preferred {
    let mut preferred = Preferred::default();
    if let Some(known) = known {
        let mut kinds = preferred.key.to_vec();
        let is_known = |kind: &Algorithm| {
            known.contains(kind.as_str())
                || (known.contains("ssh-rsa") && matches!(kind, Algorithm::Rsa { .. }))
        };
        kinds.sort_by_key(|kind| !is_known(kind));
        preferred.key = Cow::Owned(kinds);
    }
    preferred
}

/// An SSH handler that compares the server's host key with the known one.
struct HostKeyVerifier {
    session: Arc<Session>,
    known: Option<String>,
}

impl client::Handler for HostKeyVerifier {
    type Error = russh::Error;

    async fn check_server_key(
        &mut self,
        presented: &PublicKeyOrCertificate,
    ) -> Result<bool, Self::Error> {
        let PublicKeyOrCertificate::PublicKey { key, .. } = presented else { return Ok(false) };
        let found = key.to_openssh().unwrap_or_default();
        let is_right = self.known.as_ref().is_none_or(|known| is_same_key(known, &found));
        let mut recorded = self.session.host_key.lock().unwrap_or_else(PoisonError::into_inner);
        *recorded = Some(found);
        Ok(is_right)
    }
}

/// Returns whether two lines hold the same key, ignoring a host name before it and a comment after
/// it.
fn is_same_key(known: &str, found: &str) -> bool {
    let key =
        |line: &str| line.split_whitespace().find(|it| it.starts_with("AAAA")).map(str::to_owned);
    key(known).is_some() && key(known) == key(found)
}

fn fingerprint(line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    let at = words.iter().position(|it| it.starts_with("AAAA")).unwrap_or_default();
    let text = words.get(at.saturating_sub(1)..=at).unwrap_or_default().join(" ");
    match PublicKey::from_openssh(&text) {
        Ok(key) => key.fingerprint(HashAlg::Sha256).to_string(),
        Err(_) => "no key".to_owned(),
    }
}

impl Read for Channel {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self { session, channel, unread, has_responded, stderr, .. } = self;
        while unread.is_empty() {
            let is_over = session.wait(async {
                match channel.wait().await {
                    Some(ChannelMsg::Data { data }) => {
                        session.charge_received(data.len())?;
                        *has_responded = true;
                        *unread = data;
                    }
                    Some(ChannelMsg::ExtendedData { data, .. }) if stderr.len() < MAX_STDERR => {
                        stderr.push_str(&String::from_utf8_lossy(&data));
                    }
                    // Wait for `Close`: EOF may arrive before the stderr output.
                    Some(ChannelMsg::Close) | None => return Ok(true),
                    Some(_) => {}
                }
                Ok(false)
            })?;
            if !is_over {
                continue;
            }
            let stderr = stderr.lines().map(str::trim).find(|line| !line.is_empty());
            return match stderr {
                Some(stderr) if !*has_responded => Err(session.fail(Error::Refused {
                    address: session.address(),
                    message: stderr.chars().take(MAX_STDERR).collect(),
                })),
                _ => Ok(0),
            };
        }
        let count = buffer.len().min(unread.len());
        buffer[..count].copy_from_slice(&unread.split_to(count));
        Ok(count)
    }
}

impl Write for Channel {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Self { session, channel, .. } = self;
        session.wait(async { channel.data(bytes).await.map_err(|it| session.unreachable(it)) })?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each is a feature of the library, and a build without it still compiles.
    #[test]
    fn servers_without_chacha_or_curve25519_are_supported() {
        let Preferred { kex, cipher, .. } = preferred(None);
        let offered: Vec<&str> =
            kex.iter().map(AsRef::as_ref).chain(cipher.iter().map(AsRef::as_ref)).collect();
        for name in ["diffie-hellman-group14-sha256", "aes256-gcm@openssh.com", "aes128-ctr"] {
            assert!(offered.contains(&name), "{name} is not in {offered:?}");
        }
    }
}
