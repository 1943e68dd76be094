//! Repository URLs, in every form that `git clone` accepts.

use std::fmt;

use percent_encoding::percent_decode_str;
use secrecy::{ExposeSecret as _, SecretString};

/// A repository URL. Displayed without its password.
#[derive(Clone)]
pub struct RepoUrl {
    pub(crate) scheme: Scheme,
    pub(crate) user: String,
    pub(crate) password: Option<SecretString>,
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
    /// The path as sent to the server, or the local path for `file` URLs.
    pub(crate) path: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scheme {
    Http,
    Https,
    Ssh,
    Git,
    File,
}

/// An error from parsing a repository URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The URL is empty.
    #[error(
        "the repository URL is missing; use for example `https://git.example.com/team/app.git`"
    )]
    Empty,
    /// The scheme is unknown or unsupported.
    #[error("unsupported protocol `{0}://`; use https, ssh, git or file")]
    Scheme(String),
    /// The text has no scheme and is neither scp-style nor an absolute path.
    #[error("`{0}` has no protocol; use `https://{0}`")]
    NoScheme(String),
    /// The host is missing.
    #[error("the URL has no host")]
    NoHost,
    /// The port is not a valid number.
    #[error("invalid port `{0}`")]
    Port(String),
    /// The path is missing.
    #[error("the URL has a host but no repository path")]
    NoPath,
    /// The URL contains a space or control character.
    #[error("the URL contains a space or a control character")]
    Character,
}

impl Scheme {
    const ALL: [(&'static str, Self); 7] = [
        ("https", Self::Https),
        ("http", Self::Http),
        ("ssh", Self::Ssh),
        ("git+ssh", Self::Ssh),
        ("ssh+git", Self::Ssh),
        ("git", Self::Git),
        ("file", Self::File),
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Ssh => "ssh",
            Self::Git => "git",
            Self::File => "file",
        }
    }
}

impl RepoUrl {
    /// Parses `https://`, `http://`, `ssh://`, `git://`, `file://`, `user@host:path`, or an
    /// absolute path.
    ///
    /// # Errors
    /// Fails if the text has none of these forms.
    pub fn parse(text: &str) -> Result<Self, AddressError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(AddressError::Empty);
        }
        if text.starts_with('/') {
            return Ok(Self::file(text));
        }
        if text.chars().any(|c| c.is_control() || c == ' ') {
            return Err(AddressError::Character);
        }
        let Some((scheme, rest)) = text.split_once("://") else {
            return Self::parse_scp_style(text);
        };
        let name = scheme.to_ascii_lowercase();
        let known = Scheme::ALL.into_iter().find(|(known, _)| *known == name);
        let (_, scheme) = known.ok_or_else(|| AddressError::Scheme(scheme.to_owned()))?;
        if scheme == Scheme::File {
            let path = &rest[rest.find('/').ok_or(AddressError::NoPath)?..];
            return Ok(Self::file(&decode(path)));
        }
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (login, host_port) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = match login.split_once(':') {
            Some((user, password)) => (user, Some(SecretString::from(decode(password)))),
            None => (login, None),
        };
        let (host, port) = host_and_port(host_port)?;
        let path = path.trim_end_matches('/');
        if path.is_empty() {
            return Err(AddressError::NoPath);
        }
        let path = match scheme {
            // Send `/~user` as `~user`, so that the server expands the home directory.
            Scheme::Ssh => decode(path.strip_prefix("/~").map_or(path, |_| &path[1..])),
            Scheme::Git => decode(path),
            _ => path.to_owned(),
        };
        Ok(Self { scheme, user: decode(user), password, host, port, path })
    }

    fn file(path: &str) -> Self {
        Self {
            scheme: Scheme::File,
            user: String::new(),
            password: None,
            host: String::new(),
            port: None,
            path: path.to_owned(),
        }
    }

    /// Parses the scp-style form `user@host:path`.
    fn parse_scp_style(text: &str) -> Result<Self, AddressError> {
        let no_scheme = || AddressError::NoScheme(text.to_owned());
        let (authority, path) = text.split_once(':').ok_or_else(no_scheme)?;
        if authority.contains('/') {
            return Err(no_scheme());
        }
        let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        if host.is_empty() {
            return Err(AddressError::NoHost);
        }
        if path.is_empty() {
            return Err(AddressError::NoPath);
        }
        Ok(Self {
            scheme: Scheme::Ssh,
            user: user.to_owned(),
            password: None,
            host: host.to_owned(),
            port: None,
            path: path.to_owned(),
        })
    }

    /// Returns whether the repository is on the local disk.
    pub fn is_file(&self) -> bool {
        self.scheme == Scheme::File
    }

    /// Returns whether the repository is accessed over SSH.
    pub fn is_ssh(&self) -> bool {
        self.scheme == Scheme::Ssh
    }

    /// Returns the last path component without `.git`, which is the default name of a clone.
    pub fn name(&self) -> &str {
        let name = self.path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        name.strip_suffix(".git").unwrap_or(name)
    }
}

impl fmt::Display for RepoUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scheme, user, host, port, path, .. } = self;
        if *scheme == Scheme::File {
            return f.write_str(path);
        }
        write!(f, "{}://", scheme.name())?;
        // Hide HTTP user names: they are part of the credentials, and some hosts use them as
        // tokens.
        if *scheme == Scheme::Ssh && !user.is_empty() {
            write!(f, "{user}@")?;
        }
        let is_ipv6 = host.contains(':');
        if is_ipv6 {
            write!(f, "[{host}]")?
        } else {
            f.write_str(host)?
        }
        if let Some(port) = port {
            write!(f, ":{port}")?;
        }
        let slash = if path.starts_with('/') { "" } else { "/" };
        write!(f, "{slash}{path}")
    }
}

impl fmt::Debug for RepoUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Address({self})")
    }
}

impl PartialEq for RepoUrl {
    fn eq(&self, other: &Self) -> bool {
        let secret = |it: &Self| it.password.as_ref().map(|it| it.expose_secret().to_owned());
        self.to_string() == other.to_string()
            && self.user == other.user
            && secret(self) == secret(other)
    }
}

fn host_and_port(text: &str) -> Result<(String, Option<u16>), AddressError> {
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, rest)) => (host, rest.strip_prefix(':')),
        None => match text.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        },
    };
    if host.is_empty() {
        return Err(AddressError::NoHost);
    }
    let port = port.filter(|port| !port.is_empty());
    let number = |port: &str| port.parse().map_err(|_| AddressError::Port(port.to_owned()));
    Ok((host.to_owned(), port.map(number).transpose()?))
}

/// Decodes percent-encoding.
fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_git_reads_them() {
        let shown = |text: &str| match RepoUrl::parse(text) {
            Ok(address) => format!("{address} {} {}", address.path, address.name()),
            Err(error) => error.to_string(),
        };
        let examples = [
            ("https://github.com/org/app.git", "https://github.com/org/app.git /org/app.git app"),
            ("HTTPS://me:p%40ss@host:8443/a/", "https://host:8443/a /a a"),
            ("git@github.com:org/app.git", "ssh://git@github.com/org/app.git org/app.git app"),
            ("ssh://git@host:2222/srv/app", "ssh://git@host:2222/srv/app /srv/app app"),
            ("ssh://host/~me/app", "ssh://host/~me/app ~me/app app"),
            ("git://[::1]:9418/app", "git://[::1]:9418/app /app app"),
            ("file:///srv/my%20app", "/srv/my app /srv/my app my app"),
            ("/srv/app.git", "/srv/app.git /srv/app.git app"),
            (
                "github.com/org/app",
                "`github.com/org/app` has no protocol; use \
                 `https://github.com/org/app`",
            ),
            ("https://github.com", "the URL has a host but no repository path"),
            ("https://host:port/app", "invalid port `port`"),
            ("ftp://host/app", "unsupported protocol `ftp://`; use https, ssh, git or file"),
            ("https:///app", "the URL has no host"),
            ("https://host/a b", "the URL contains a space or a control character"),
        ];
        for (text, expected) in examples {
            assert_eq!(shown(text), expected, "{text}");
        }
    }

    #[test]
    fn a_password_is_read_and_never_shown() {
        let address = RepoUrl::parse("https://me:p%40ss@host/app").unwrap();
        assert_eq!(address.password.as_ref().unwrap().expose_secret(), "p@ss");
        assert!(!format!("{address} {address:?}").contains("ss@"));
        assert!(!format!("{address} {address:?}").contains("me"));
    }
}
