//! Parses the Traefik router rules that routes can express: `Host` and `PathPrefix`, combined with
//! `&&`, `||` and parentheses.

/// Maximum length of a rule.
const MAX_RULE_LEN: usize = 4096;
/// Maximum nesting of parentheses.
const MAX_DEPTH: usize = 8;
/// Maximum number of alternatives. Each `&&` multiplies them.
const MAX_MATCHES: usize = 100;

/// A host and a path prefix. Each is empty if the rule does not restrict it.
type Match<'a> = (&'a str, &'a str);

/// Returns the hosts and path prefixes that a rule matches, or `None` if routes cannot express it.
pub(super) fn parse(rule: &str) -> Option<Vec<Match<'_>>> {
    let mut parser = Parser { rest: Some(rule).filter(|it| it.len() <= MAX_RULE_LEN)? };
    let matches = parser.alternatives(0)?;
    let has_hosts = matches.iter().all(|(host, _)| !host.is_empty());
    (has_hosts && parser.rest.trim().is_empty()).then_some(matches)
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    /// Consumes `token` if it comes next.
    fn take(&mut self, token: &str) -> bool {
        let rest = self.rest.trim_start().strip_prefix(token);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn alternatives(&mut self, depth: usize) -> Option<Vec<Match<'a>>> {
        let mut matches = self.conjunction(depth)?;
        while self.take("||") {
            matches.extend(self.conjunction(depth)?);
        }
        (matches.len() <= MAX_MATCHES).then_some(matches)
    }

    fn conjunction(&mut self, depth: usize) -> Option<Vec<Match<'a>>> {
        let either = |one: &'a str, other: &'a str| match (one, other) {
            ("", only) | (only, "") => Some(only),
            _ => None,
        };
        let mut matches = self.matcher(depth)?;
        while self.take("&&") {
            let right = self.matcher(depth)?;
            if matches.len() * right.len() > MAX_MATCHES {
                return None;
            }
            let pairs = matches.iter().flat_map(|one| right.iter().map(move |other| (one, other)));
            let both = pairs.map(|(a, b)| Some((either(a.0, b.0)?, either(a.1, b.1)?)));
            matches = both.collect::<Option<_>>()?;
        }
        Some(matches)
    }

    fn matcher(&mut self, depth: usize) -> Option<Vec<Match<'a>>> {
        let matches = if self.take("Host(") {
            self.arguments()?.into_iter().map(|host| (host, "")).collect()
        } else if self.take("PathPrefix(") {
            self.arguments()?.into_iter().map(|path| ("", path)).collect()
        } else if depth < MAX_DEPTH && self.take("(") {
            self.alternatives(depth + 1)?
        } else {
            return None;
        };
        self.take(")").then_some(matches)
    }

    fn arguments(&mut self) -> Option<Vec<&'a str>> {
        let mut arguments = Vec::new();
        while arguments.is_empty() || self.take(",") {
            let quote = ["`", "\""].into_iter().find(|quote| self.take(quote))?;
            let (argument, rest) = self.rest.split_once(quote)?;
            arguments.push(argument);
            self.rest = rest;
        }
        Some(arguments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_become_hosts_and_paths_or_nothing() {
        let deep = format!("{}Host(`a`){}", "(".repeat(9), ")".repeat(9));
        for (rule, expected) in [
            ("Host(`a`)", Some("a")),
            ("Host(`a`, \"b\") || Host(`c`)", Some("a b c")),
            ("Host(`a`) || Host(`b`) && PathPrefix(`/x`)", Some("a b/x")),
            ("(PathPrefix(`/x`)||PathPrefix(`/y`)) && Host(`a`,`b`)", Some("a/x b/x a/y b/y")),
            ("PathPrefix(`/x`)", None),
            ("Host(`a`) && Host(`b`)", None),
            ("Host(`a`) && !PathPrefix(`/admin`)", None),
            ("Host(`a`) && ClientIP(`10.0.0.0/8`)", None),
            ("HostRegexp(`.*`)", None),
            ("Host(`a`) x", None),
            ("Host(`a", None),
            (&deep, None),
        ] {
            let shown = parse(rule).map(|matches| {
                matches
                    .iter()
                    .map(|(host, path)| format!("{host}{path}"))
                    .collect::<Vec<_>>()
                    .join(" ")
            });
            assert_eq!(shown.as_deref(), expected, "{rule}");
        }
    }
}
