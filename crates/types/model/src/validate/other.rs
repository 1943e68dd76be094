//! Validation of all kinds except `containers`.

use std::net::IpAddr;

use super::{Problems, is_template, names};
use crate::{
    kind::Kind,
    parser::field_path,
    spec::{
        CertkeySpec, CredentialRef, DataSpec, GitopsSpec, HttpauthSpec, MTU_OPTION, NetworkSpec,
        VolumeSpec,
    },
};

/// The packet size that every IPv4 host must accept.
const MIN_MTU: u16 = 576;

/// Maximum size of a data value, chosen so that Docker and the store handle it comfortably.
const MAX_VALUE_BYTES: usize = 1 << 20;

fn omitted(path: String, problems: &mut Problems) {
    let hint = "convert with `--reveal` or `-o DIR`, or apply the Compose file itself";
    problems.error(path, "is masked, because `convert` has printed it", hint);
}

pub(super) fn data(kind: Kind, spec: &DataSpec, problems: &mut Problems) {
    if let Some((key, _)) = spec.data.iter().find(|(_, value)| *value == crate::OMITTED_SECRET) {
        omitted(field_path("spec.data", key), problems);
    }

    binary_data(kind, spec, problems);
    large_data(kind, spec, problems);
    for (key, value) in &spec.data {
        let path = field_path("spec.data", key);
        if key.is_empty() {
            problems.error(&path, "a key is empty", "");
        }
        if key.contains(':') {
            let hint = "`:` separates the object from the key in `lookup`";
            problems.error(&path, format!("key `{key}` contains `:`"), hint);
        }
        if value.len() > MAX_VALUE_BYTES {
            let message = format!("has {} bytes", value.len());
            problems.error(&path, message, "at most 1048576 (1 MiB) are allowed");
        }
        if is_folded_pem(value) && !value.contains("\\n") {
            problems.warning(path, FOLDED_PEM.0, FOLDED_PEM.1);
        }
    }
}

/// Length of a maximum-size value in base64.
const MAX_BASE64_LEN: usize = MAX_VALUE_BYTES.div_ceil(3) * 4;

fn binary_data(kind: Kind, spec: &DataSpec, problems: &mut Problems) {
    use base64::{Engine, engine::general_purpose::STANDARD};
    if kind == Kind::Configuration && !spec.binary_data.is_empty() {
        let hint = "put text values in `data`";
        return problems.error("spec.binaryData", format!("a `{kind}` cannot contain files"), hint);
    }
    for (key, value) in &spec.binary_data {
        let path = field_path("spec.binaryData", key);
        if key.is_empty() || key.contains(':') {
            problems.error(
                &path,
                format!("`{key}` is not a valid key"),
                "use a non-empty key without `:`",
            );
        }
        if spec.data.contains_key(key) {
            problems.error(&path, "is also in `data`", "remove one of the two");
        }
        if value.len() > MAX_BASE64_LEN {
            let message = format!("has about {} bytes", value.len() / 4 * 3);
            problems.error(&path, message, "at most 1048576 (1 MiB) are allowed");
        } else if !(kind == Kind::Resource && is_template(value))
            && value != crate::MASK
            && STANDARD.decode(value).is_err()
        {
            problems.error(&path, "is not base64", "use the output of `base64 -w0 FILE`");
        }
    }
}

fn large_data(kind: Kind, spec: &DataSpec, problems: &mut Problems) {
    for (key, file) in &spec.large_data {
        let is_taken = spec.data.contains_key(key) || spec.binary_data.contains_key(key);
        if kind != Kind::Resource || is_taken || !file.is_valid() {
            let hint = "only the apply of a Compose project writes this field";
            problems.error(field_path("spec.largeData", key), "is not a valid large file", hint);
        }
    }
}

pub(super) fn volume(spec: &VolumeSpec, problems: &mut Problems) {
    if !spec.engine_name.is_empty() && !super::mounts::engine_name(&spec.engine_name) {
        let message = format!("`{}` is not a valid volume name", spec.engine_name);
        problems.error("spec.engineName", message, "");
    }
}

pub(super) fn network(spec: &NetworkSpec, problems: &mut Problems) {
    let pool = &spec.ipv4_address_pool;
    if !pool.is_empty()
        && let Err(message) = cidr(pool)
    {
        problems.error(
            "spec.ipv4AddressPool",
            message,
            "use CIDR notation, for example `10.20.0.0/16`",
        );
    }
    if spec.is_overlay() {
        overlay_options(spec, problems);
    }
}

/// Validates the options of an overlay network. The node sets up the bridge itself and does not
/// pass unknown options through.
fn overlay_options(spec: &NetworkSpec, problems: &mut Problems) {
    for (option, value) in &spec.options {
        let path = field_path("spec.options", option);
        match option.as_str() {
            MTU_OPTION => {
                if !value.parse::<u16>().is_ok_and(|mtu| mtu >= MIN_MTU) {
                    let message = format!("`{value}` is not a valid MTU");
                    problems.error(&path, message, "use a number of bytes from 576 to 65535");
                }
            }
            "encrypted" => {
                if !matches!(value.as_str(), "" | "true") {
                    let message = "encryption between nodes is determined by `overlay.backend`";
                    problems.error(&path, message, "remove the option");
                }
            }
            _ => {
                let message = format!("driver `overlay` has no option `{option}`");
                let hint = format!("options are `encrypted` and `{MTU_OPTION}`");
                problems.error(&path, message, &hint);
            }
        }
    }
}

/// Validates an IPv4 CIDR range. Host bits must be zero.
fn cidr(text: &str) -> Result<(), String> {
    let invalid = || format!("`{text}` is not an IPv4 address range");
    let (address, length) = text.split_once('/').ok_or_else(invalid)?;
    let length: u32 = length.parse().map_err(|_| invalid())?;
    let IpAddr::V4(address) = address.parse::<IpAddr>().map_err(|_| invalid())? else {
        return Err(invalid());
    };
    if !(1..=30).contains(&length) {
        return Err(format!(
            "`{text}` is not usable for containers; the prefix length must be 1 to 30"
        ));
    }
    let mask = u32::MAX << (32 - length);
    let network = std::net::Ipv4Addr::from(u32::from(address) & mask);
    if network != address {
        return Err(format!("`{text}` has host bits set; the network is `{network}/{length}`"));
    }
    Ok(())
}

pub(super) fn gitops(spec: &GitopsSpec, problems: &mut Problems) {
    match spec.repo_url.strip_prefix("oci://") {
        Some(place) => pack(place, spec, problems),
        None => repository(spec, problems),
    }
    if spec.revision.contains(char::is_whitespace) || spec.revision.starts_with('-') {
        let message = format!("`{}` is not a branch, tag or commit", spec.revision);
        problems.error("spec.revision", message, "");
    }
    if spec.directory_path.split('/').any(|part| part == "..") {
        let message = format!("`{}` points outside the repository", spec.directory_path);
        problems.error("spec.directoryPath", message, "");
    }
    if spec.pooling_interval.is_some_and(|i| i.0.as_secs() < 1) {
        problems.error("spec.poolingInterval", "must be at least 1s", "");
    }
    for (index, assignment) in spec.set.iter().enumerate() {
        if assignment.split_once('=').is_none_or(|(key, _)| key.trim().is_empty()) {
            let message = format!("`{assignment}` is not an assignment");
            problems.error(format!("spec.set[{index}]"), message, "write `KEY=VALUE`");
        }
    }
    for (path, reference) in [
        ("spec.certKeyRef", &spec.cert_key_ref),
        ("spec.httpAuthRef", &spec.http_auth_ref),
        ("spec.ageKeyRef", &spec.age_key_ref),
    ] {
        if let Some(reference) = reference {
            credential(reference, path, problems);
        }
    }
    if spec.cert_key_ref.is_some() && spec.http_auth_ref.is_some() {
        let hint = "keep the one that matches `repoURL`";
        problems.warning("spec.certKeyRef", "has no effect when `httpAuthRef` is set", hint);
    }
}

/// Validates a reference to a pack in a registry. `reference` is the URL without `oci://`.
fn pack(reference: &str, spec: &GitopsSpec, problems: &mut Problems) {
    let url = spec.repo_url.as_str();
    let (host, repository) = reference.split_once('/').unwrap_or((reference, ""));
    let version = repository.split_once('@').or_else(|| repository.split_once(':'));
    if host.contains('@') {
        let hint = "store the username and password in an `httpauth` object and reference it in `httpAuthRef`";
        problems.error("spec.repoURL", "contains a password", hint);
    } else if host.is_empty() || repository.is_empty() || url.contains(char::is_whitespace) {
        let hint = "write `oci://HOST/REPOSITORY`";
        problems.error("spec.repoURL", format!("`{url}` is not a valid pack reference"), hint);
    } else if let Some((_, version)) = version {
        let hint = format!("move `{version}` to `revision`");
        problems.error("spec.repoURL", "includes a version", &hint);
    }
    if spec.revision.is_empty() && host != reference && version.is_none() {
        let hint = "specify the pack's version or digest";
        problems.error("spec.revision", "is missing", hint);
    }
    if !spec.signed_by.is_empty() {
        let hint = "to require signed packs, set `packs.require_signature` in smr.toml";
        problems.error("spec.signedBy", "applies only to Git commits", hint);
    }
    let ssh = [
        ("spec.hostKey", !spec.host_key.is_empty()),
        ("spec.certKeyRef", spec.cert_key_ref.is_some() && spec.http_auth_ref.is_none()),
    ];
    for (path, _) in ssh.into_iter().filter(|(_, is_set)| *is_set) {
        problems.warning(path, "has no effect for a registry", "");
    }
}

/// Validates a reference to a Git repository.
fn repository(spec: &GitopsSpec, problems: &mut Problems) {
    let url = spec.repo_url.as_str();
    let known = ["https://", "http://", "ssh://", "git://", "file://"];
    let has_scheme = known.iter().any(|s| url.strip_prefix(s).is_some_and(|rest| !rest.is_empty()));
    // The scp-like syntax `user@host:path` of `git clone`.
    let is_scp = !url.contains("://")
        && url.split_once('@').and_then(|(_, rest)| rest.split_once(':')).is_some_and(
            |(host, path)| !host.is_empty() && !path.is_empty() && !host.contains('/'),
        );
    if url.is_empty() {
        problems.error("spec.repoURL", "is empty", "");
    } else if url.contains(char::is_whitespace) || !(has_scheme || is_scp) {
        let hint =
            "allowed: `https://...`, `ssh://...`, `git@host:path`, or `oci://...` for a pack";
        problems.error(
            "spec.repoURL",
            format!("`{}` is not a repository address", masked(url)),
            hint,
        );
    } else if carries_password(url) {
        let hint = "store the username and password in an `httpauth` object and reference it in `httpAuthRef`";
        problems.error("spec.repoURL", "contains a password", hint);
    }
    for (index, key) in spec.signed_by.iter().chain([&spec.host_key]).enumerate() {
        let is_host_key = index == spec.signed_by.len();
        if key.is_empty() && is_host_key || key.split_whitespace().any(|it| it.starts_with("AAAA"))
        {
            continue;
        }
        let path =
            if is_host_key { "spec.hostKey".to_owned() } else { format!("spec.signedBy[{index}]") };
        problems.error(
            path,
            "is not an SSH public key",
            "write a line such as `ssh-ed25519 AAAA...`",
        );
    }
}

fn credential(reference: &CredentialRef, path: &str, problems: &mut Problems) {
    if !reference.prefix.is_empty() {
        names::prefix(&reference.prefix, &format!("{path}.prefix"), problems);
    }
    names::name(&reference.group, &format!("{path}.group"), false, problems);
    names::name(&reference.name, &format!("{path}.name"), false, problems);
}

fn carries_password(url: &str) -> bool {
    let Some((_, rest)) = url.split_once("://") else { return false };
    let authority = rest.split('/').next().unwrap_or_default();
    authority.rsplit_once('@').is_some_and(|(user, _)| user.contains(':'))
}

/// Returns the URL without the part before `@`, which may be a password.
fn masked(url: &str) -> String {
    match url.rsplit_once('@') {
        Some((_, rest)) => format!("...@{rest}"),
        None => url.to_owned(),
    }
}

pub(super) fn certkey(spec: &CertkeySpec, problems: &mut Problems) {
    if *spec == CertkeySpec::default() {
        problems.error("spec", "has no key and no certificate", "see `smrctl explain certkey`");
    }
    for (name, value) in [
        ("certificate", &spec.certificate),
        ("publicKey", &spec.public_key),
        ("privateKey", &spec.private_key),
        ("keyStore", &spec.key_store),
        ("certStore", &spec.cert_store),
    ] {
        if is_folded_pem(value) {
            problems.error(format!("spec.{name}"), FOLDED_PEM.0, FOLDED_PEM.1);
        }
    }
}

/// Message and hint for a PEM value that was folded into one line.
const FOLDED_PEM: (&str, &str) = (
    "is PEM data folded into one line, which is invalid",
    "use `|` instead of `>` after the field name",
);

fn is_folded_pem(text: &str) -> bool {
    text.trim_start().starts_with("-----BEGIN ") && !text.trim().contains('\n')
}

pub(super) fn httpauth(spec: &HttpauthSpec, problems: &mut Problems) {
    const MAX_HASHED_USERS: usize = 1000;

    let fields = [("password", &spec.password), ("htpasswd", &spec.htpasswd)];
    if let Some((field, _)) = fields.iter().find(|(_, value)| *value == crate::OMITTED_SECRET) {
        return omitted(format!("spec.{field}"), problems);
    }

    let users = spec.hashed_users().filter(|_| spec.htpasswd != crate::MASK);
    for (index, (name, hash)) in users.enumerate() {
        let problem = match crate::htpasswd::check_hash(hash) {
            _ if index == MAX_HASHED_USERS => "exceeds the limit of 1000 users",
            _ if name.is_empty() => "has no name",
            Err(problem) => problem,
            Ok(()) => continue,
        };
        let hint = "`htpasswd -nB NAME` prints a line; a Compose file writes each `$` as `$$`, a definition does not";
        problems.error("spec.htpasswd", format!("entry {} {problem}", index + 1), hint);
        break;
    }

    if spec.username.is_empty() {
        if spec.hashed_users().next().is_none() {
            problems.error("spec.username", "is missing", "set it and `password`, or `htpasswd`");
        } else if !spec.password.is_empty() {
            problems.error("spec.password", "needs a `username`", "");
        }
    } else if spec.username.contains(':') && !is_template(&spec.username) {
        problems.error(
            "spec.username",
            "contains `:`, which HTTP basic authentication forbids",
            "",
        );
    }
}
