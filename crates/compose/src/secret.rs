//! Recognizes secrets that a Compose file does not declare as such.

/// Whether a variable or option with this name and value holds a secret.
pub(crate) fn is_secret(name: &str, value: &str) -> bool {
    let is_switch = ["", "true", "false", "yes", "no", "on", "off", "0", "1"].contains(&value.to_ascii_lowercase().as_str());
    has_credentials(value) || (is_secret_name(name) && !is_switch && !value.starts_with("/run/secrets/"))
}

pub(crate) fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let words: Vec<&str> = name.split(|c: char| !c.is_ascii_alphanumeric()).collect();
    let parts = ["PASSWORD", "PASSWD", "PASSPHRASE", "REQUIREPASS", "MASTERAUTH", "SECRET", "TOKEN", "CREDENTIAL", "APIKEY"];
    let is_word = |word: &&str| ["PASS", "PWD", "PW", "KEY", "SALT", "PSK", "DSN"].contains(word);
    let is_location = words.last().is_some_and(|word| ["FILE", "PATH", "DIR"].contains(word));
    name != "PWD" && !is_location && (parts.iter().any(|part| name.contains(part)) || words.iter().any(is_word))
}

/// Whether the text has a private key, a URL with a password, or a password in a connection string.
pub(crate) fn has_credentials(text: &str) -> bool {
    let has_password = |rest: &str| {
        let authority = rest.split(|c: char| c == '/' || c.is_whitespace()).next().unwrap_or_default();
        authority.rsplit_once('@').is_some_and(|(user, _)| user.contains(':'))
    };
    text.contains("PRIVATE KEY-----") || text.to_ascii_lowercase().contains("password=") || text.split("://").skip(1).any(has_password)
}

/// Whether a command line has an option such as `--password=X` or `--password X`.
pub(crate) fn has_secret_option(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().collect();
    words.iter().zip(words.iter().skip(1).chain([&""])).any(|(word, next)| {
        let (name, value) = word.split_once('=').unwrap_or((word, next));
        name.starts_with("--") && !value.starts_with(['-', '$', '/']) && !value.starts_with("\"$") && is_secret(name, value)
    })
}
