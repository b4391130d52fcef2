//! Parses a Traefik rule that has only `Host` and `PathPrefix`.

/// Bounds the recursion, and the product of nested alternatives.
const MAX_DEPTH: usize = 16;
const MAX_ALTERNATIVES: usize = 1_000;

type Alternatives<'a> = Vec<(Option<&'a str>, Option<&'a str>)>;

/// The host names and path prefixes that the rule matches; `None` for any other rule.
pub(super) fn parse(text: &str) -> Option<Vec<(&str, &str)>> {
    let mut parser = Parser(text);
    let all = parser.any(0).filter(|_| parser.0.trim().is_empty())?;
    all.into_iter().map(|(host, path)| Some((host?, path.unwrap_or_default()))).collect()
}

struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    fn eat(&mut self, token: &str) -> bool {
        self.0.trim_start().strip_prefix(token).inspect(|rest| self.0 = rest).is_some()
    }

    fn until(&mut self, end: &str) -> Option<&'a str> {
        let text;
        (text, self.0) = self.0.split_once(end)?;
        Some(text)
    }

    fn any(&mut self, depth: usize) -> Option<Alternatives<'a>> {
        let mut all = self.both(depth)?;
        while self.eat("||") && all.len() < MAX_ALTERNATIVES {
            all.extend(self.both(depth)?);
        }
        Some(all).filter(|all| all.len() < MAX_ALTERNATIVES)
    }

    fn both(&mut self, depth: usize) -> Option<Alternatives<'a>> {
        let one = |a: Option<&'a str>, b: Option<&'a str>| a.and(b).is_none().then_some(a.or(b));
        let mut left = self.matcher(depth)?;
        while self.eat("&&") {
            let right = self.matcher(depth).filter(|right| right.len() * left.len() < MAX_ALTERNATIVES)?;
            left = left.iter().flat_map(|a| right.iter().map(move |b| one(a.0, b.0).zip(one(a.1, b.1)))).collect::<Option<_>>()?;
        }
        Some(left)
    }

    fn matcher(&mut self, depth: usize) -> Option<Alternatives<'a>> {
        if depth < MAX_DEPTH && self.eat("(") {
            return self.any(depth + 1).filter(|_| self.eat(")"));
        }
        let (name, mut all) = (self.until("(")?.trim().to_ascii_lowercase(), Vec::new());
        while all.is_empty() || self.eat(",") {
            let quote = ["`", "\""].into_iter().find(|quote| self.eat(quote))?;
            let value = Some(self.until(quote)?);
            all.push(match name.as_str() {
                "host" => (value, None),
                "pathprefix" => (None, value),
                _ => return None,
            });
        }
        self.eat(")").then_some(all)
    }
}
