//! Parsing of a registry's `WWW-Authenticate` challenges.

/// An authentication scheme.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Challenge {
    /// User name and password in every request.
    Basic,
    /// A token from a token service.
    Bearer {
        /// The URL of the token service.
        realm: String,
        /// The service that the token is for.
        service: Option<String>,
        /// The required scopes, separated by spaces.
        scope: Option<String>,
    },
}

impl Challenge {
    /// Picks a challenge from the `WWW-Authenticate` headers, preferring Bearer over Basic.
    pub(crate) fn choose<'a>(headers: impl Iterator<Item = &'a str>) -> Option<Self> {
        let offers: Vec<Offer> = headers.flat_map(parse_offers).collect();
        let find_scheme =
            |scheme: &str| offers.iter().find(|it| it.scheme.eq_ignore_ascii_case(scheme));
        let bearer = find_scheme("bearer").and_then(|offer| {
            let [service, scope] = ["service", "scope"].map(|name| offer.parameter(name));
            Some(Self::Bearer { realm: offer.parameter("realm")?, service, scope })
        });
        bearer.or_else(|| find_scheme("basic").map(|_| Self::Basic))
    }
}

/// One challenge of the header.
struct Offer {
    scheme: String,
    parameters: Vec<(String, String)>,
}

impl Offer {
    fn parameter(&self, name: &str) -> Option<String> {
        let mut parameters = self.parameters.iter();
        parameters.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.clone())
    }
}

/// Parses `Scheme a="b", c=d, Other e="f"`, stopping at the first invalid part.
fn parse_offers(header: &str) -> Vec<Offer> {
    let mut offers: Vec<Offer> = Vec::new();
    let mut rest = header;
    loop {
        rest = rest.trim_start_matches([' ', '\t', ',']);
        let end = rest.find([' ', '\t', ',', '=']).unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        if word.is_empty() {
            return offers;
        }
        let Some(value) = after.trim_start().strip_prefix('=') else {
            offers.push(Offer { scheme: word.to_owned(), parameters: Vec::new() });
            rest = after;
            continue;
        };
        let (value, after) = split_value(value.trim_start());
        if let Some(offer) = offers.last_mut() {
            offer.parameters.push((word.to_owned(), value));
        }
        rest = after;
    }
}

/// Splits off a quoted or unquoted value and returns it with the remaining text.
fn split_value(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, after) = text.split_at(text.find([',', ' ']).unwrap_or(text.len()));
        return (value.to_owned(), after);
    };
    let mut value = String::new();
    let mut letters = quoted.char_indices();
    while let Some((at, letter)) = letters.next() {
        match letter {
            '"' => return (value, &quoted[at + 1..]),
            '\\' => value.extend(letters.next().map(|(_, escaped)| escaped)),
            _ => value.push(letter),
        }
    }
    (value, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(headers: &[&str]) -> Option<Challenge> {
        Challenge::choose(headers.iter().copied())
    }

    #[test]
    fn tokens_are_requested_from_the_realm_in_the_challenge() {
        let bearer = choose(&[
            r#"Bearer realm="https://auth.example.com/token",service="r",scope="repository:a/b:pull,push""#,
        ]);
        let expected = Challenge::Bearer {
            realm: "https://auth.example.com/token".into(),
            service: Some("r".into()),
            scope: Some("repository:a/b:pull,push".into()),
        };
        assert_eq!(bearer, Some(expected.clone()));
        let both = r#"Basic realm="a, \"b\"", bearer scope="repository:a/b:pull,push", service=r, realm=https://auth.example.com/token"#;
        assert_eq!(choose(&[both]), Some(expected), "however it is written");
    }

    #[test]
    fn basic_authentication_is_the_fallback() {
        assert_eq!(choose(&[r#"Basic realm="lab""#]), Some(Challenge::Basic));
        assert_eq!(choose(&["Bearer", "Basic"]), Some(Challenge::Basic), "no address for tokens");
        assert_eq!(choose(&["Negotiate"]), None);
        assert_eq!(choose(&["", "=", "Basic realm=\"open"]), Some(Challenge::Basic));
        assert_eq!(choose(&[]), None);
    }
}
