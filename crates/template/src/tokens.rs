//! Splits one template action into tokens for [`crate::rewrite`], and reads Go's string literals.

/// Maximum nesting depth of parentheses.
const MAX_DEPTH: usize = 100;

pub(crate) struct Token<'a> {
    /// The token's source text. For a group, the opening parenthesis.
    pub(crate) text: &'a str,
    /// The number of source bytes from the start of this token to the end of the source.
    pub(crate) remaining: usize,
    pub(crate) kind: Kind<'a>,
}

pub(crate) enum Kind<'a> {
    /// `|`, `:=`, `=` or `,`.
    Separator,
    /// A keyword, function name, number, variable or field chain.
    Word,
    /// A string or character literal, decoded.
    Literal(Vec<u8>),
    /// A pipeline in parentheses, and the field chain after it.
    Group(Vec<Token<'a>>, &'a str),
}

/// Reads tokens up to the closing delimiter, or past the closing parenthesis when `depth` is not zero. After an error, `rest` starts at the
/// error's position.
pub(crate) fn read<'a>(rest: &mut &'a str, depth: usize) -> Result<Vec<Token<'a>>, &'static str> {
    let mut tokens = Vec::new();
    loop {
        *rest = rest.trim_start();
        if rest.starts_with("}}") || rest.starts_with("-}}") {
            return if depth == 0 { Ok(tokens) } else { Err("unclosed left parenthesis") };
        }
        let remaining = rest.len();
        let (text, kind) = match rest.chars().next().ok_or("unclosed action")? {
            ')' if depth == 0 => return Err("unexpected right parenthesis"),
            ')' => {
                take(rest, 1);
                return Ok(tokens);
            }
            '(' if depth == MAX_DEPTH => return Err("parentheses are nested too deeply"),
            '(' => (take(rest, 1), Kind::Group(read(rest, depth + 1)?, if rest.starts_with('.') { word(rest) } else { "" })),
            '|' | '=' | ',' => (take(rest, 1), Kind::Separator),
            ':' if rest.starts_with(":=") => (take(rest, 2), Kind::Separator),
            ':' | '}' => return Err("unexpected character in action"),
            '"' | '\'' | '`' => {
                let (len, value) = literal(rest).ok_or("unterminated string or invalid escape sequence")?;
                (take(rest, len), Kind::Literal(value))
            }
            _ => (word(rest), Kind::Word),
        };
        tokens.push(Token { text, remaining, kind });
    }
}

pub(crate) fn take<'a>(rest: &mut &'a str, len: usize) -> &'a str {
    let (head, tail) = rest.split_at(len);
    *rest = tail;
    head
}

fn word<'a>(rest: &mut &'a str) -> &'a str {
    let len = rest.find(|c: char| c.is_whitespace() || "()|=,:}\"'`".contains(c)).unwrap_or(rest.len());
    take(rest, len)
}

/// The length and value of the literal that `source` starts with.
fn literal(source: &str) -> Option<(usize, Vec<u8>)> {
    let mut bytes = source.bytes();
    let (quote, mut value) = (bytes.next()?, Vec::new());
    loop {
        match bytes.next()? {
            byte if byte == quote => return Some((source.len() - bytes.len(), value)),
            b'\r' if quote == b'`' => {}
            b'\n' if quote != b'`' => return None,
            b'\\' if quote != b'`' => unescape(&mut bytes, &mut value)?,
            byte => value.push(byte),
        }
    }
}

fn unescape(bytes: &mut std::str::Bytes<'_>, value: &mut Vec<u8>) -> Option<()> {
    let first = bytes.next()?;
    let mut number = |start: u32, digits: usize, radix: u32| {
        (0..digits).try_fold(start, |n, _| Some(n * radix + char::from(bytes.next()?).to_digit(radix)?))
    };
    let byte = match first {
        b'u' | b'U' => {
            value.extend(char::from_u32(number(0, if first == b'u' { 4 } else { 8 }, 16)?)?.to_string().bytes());
            return Some(());
        }
        b'x' => u8::try_from(number(0, 2, 16)?).ok()?,
        b'0'..=b'7' => u8::try_from(number(u32::from(first - b'0'), 2, 8)?).ok()?,
        b'a' => 0x07,
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        b'\\' | b'\'' | b'"' => first,
        _ => return None,
    };
    value.push(byte);
    Some(())
}
