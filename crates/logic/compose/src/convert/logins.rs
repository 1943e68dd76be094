//! The passwords that entries of `x-routes` have in `auth`.
//!
//! Viewers can read a service's routes, so the credentials move to an `httpauth` object of the project, and
//! the route gets its name. That name comes from the route alone, and so tells nothing about the user.

use serde::Deserialize;
use serde_json::{Value, json};

use super::Converter;
use crate::{
    collection::Item as _,
    document::Map,
    location::{Located, SourceLocation},
    route::{PASSWORD_SECRET, RouteEntry},
};

const FIELD: &str = "x-routes";
const LOGIN_FIELDS: [&str; 4] = ["username", "password", PASSWORD_SECRET, "htpasswd"];

/// The credentials as written. They are validated with their object.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Login {
    username: Option<String>,
    password: Option<String>,
    password_secret: Option<String>,
    htpasswd: Option<String>,
}

impl Converter<'_> {
    /// Returns a route as a definition has it, and adds the object for its credentials.
    pub(super) fn with_login_object(&mut self, name: &str, entry: &Located<RouteEntry>) -> Value {
        let (mut route, at) = (entry.0.clone(), &entry.location);
        // The validation of the definition would quote `NAME:PASSWORD`.
        if !route["auth"].is_null() && !route["auth"].is_object() {
            let hint = "write `auth: {username: NAME, password: \"${PASSWORD}\"}`";
            self.error(name, FIELD, at, "`auth` is no mapping", hint);
            return route;
        }
        if LOGIN_FIELDS.iter().all(|field| route["auth"].get(field).is_none()) {
            return route;
        }

        let key = entry.key();
        let (object, is_new) = self.contents.name(&format!("login {key}"), &format!("login-{key}"));
        let written =
            std::mem::replace(&mut route["auth"], json!({"group": self.group, "name": object}));
        if is_new && let Some(spec) = self.login(name, written, at) {
            self.contents.push("httpauth", &object, at, spec);
        }
        route
    }

    fn login(&mut self, name: &str, written: Value, at: &SourceLocation) -> Option<Map> {
        // The parser's message could quote a password.
        let login = serde_json::from_value::<Login>(written).ok();
        let Some(login) = login.filter(|it| it.password.is_none() || it.password_secret.is_none())
        else {
            let hint = "write `username` with either `password` or `passwordSecret`, or `htpasswd`; quote a value \
                        such as \"${PASSWORD}\"";
            self.error(name, FIELD, at, "`auth` has an unknown, extra or nested field", hint);
            return None;
        };

        let password = match &login.password_secret {
            Some(secret) => Some(self.password_in_secret(name, secret, at)?),
            None => login.password,
        };
        let fields =
            [("username", login.username), ("password", password), ("htpasswd", login.htpasswd)];

        let mut spec = Map::default();
        for (field, value) in fields.into_iter().filter_map(|(field, it)| Some((field, it?))) {
            spec.put(field, value, at);
        }
        Some(spec)
    }

    fn password_in_secret(&mut self, name: &str, key: &str, at: &SourceLocation) -> Option<String> {
        let project = self.project;
        let is_external =
            |it: &crate::model::FileObject| it.external.as_ref().is_some_and(|it| it.is);
        let Some(secret) = project.secrets.get(key).filter(|it| !is_external(it)) else {
            let message = format!("`{key}` is no secret with a `file` or an `environment`");
            self.error(name, FIELD, at, &message, "declare it under the top-level `secrets`");
            return None;
        };

        // An editor ends a file with a newline, which nobody can type into a browser.
        let text = String::from_utf8(self.value(&format!("secrets.{key}"), secret)?).ok();
        let line = text.as_deref().map(|it| it.trim_end_matches(['\r', '\n']));
        let password = line.filter(|it| !it.contains(char::is_control)).map(str::to_owned);
        if password.is_none() {
            let message = format!("the secret `{key}` is not one line of text");
            self.error(name, FIELD, at, &message, "");
        }
        password
    }
}
