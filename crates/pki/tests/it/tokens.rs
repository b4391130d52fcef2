//! The text form of join tokens: round trips, and specific errors for miscopied tokens.

use floe_pki::{Fingerprint, JoinToken, TokenError};
use proptest::prelude::*;
use sha2::{Digest, Sha256};

const PREFIX: &str = "floe-join-1-";

/// The token with fingerprint 00 01 02 .. 1f and secret 20 21 .. 33, in the original text format.
const GOLDEN: &str = "floe-join-1-AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8gISIjJCUmJygpKissLS4vMDEyM3Tx4ZM";

fn token() -> JoinToken {
    JoinToken::generate(Fingerprint([7; 32]))
}

fn parse(text: &str) -> Result<JoinToken, TokenError> {
    text.parse()
}

#[test]
fn token_format_is_stable() {
    let token = parse(GOLDEN).unwrap();
    assert_eq!(token.fingerprint(), Fingerprint(std::array::from_fn(|at| u8::try_from(at).unwrap())));
    assert_eq!(token.text().as_str(), GOLDEN);
    let secret: Vec<u8> = (0x20..0x34).collect();
    let hash: [u8; 32] = Sha256::digest([b"floe join token 1\0", secret.as_slice()].concat()).into();
    assert_eq!(token.hash().0, hash);
}

#[test]
fn token_round_trips_with_surrounding_whitespace() {
    let token = token();
    assert_eq!(parse(&token.text()), Ok(token.clone()));
    assert_eq!(parse(&format!(" {}\n", *token.text())), Ok(token));
}

#[test]
fn tokens_and_hashes_are_unique() {
    let (one, two) = (token(), token());
    assert_ne!(one, two);
    assert_ne!(one.hash(), two.hash());
    assert_eq!(one.hash(), parse(&one.text()).unwrap().hash());
}

#[test]
fn hash_is_not_part_of_token_text() {
    let token = token();
    assert!(!token.text().contains(&token.hash().to_string()));
    assert_eq!(token.hash().to_string().len(), 64);
}

#[test]
fn debug_omits_secret() {
    let token = token();
    assert_eq!(format!("{token:?}"), format!("JoinToken {{ fingerprint: {:?}, .. }}", token.fingerprint()));
}

#[test]
fn parse_errors_are_specific() {
    let text = token().text().to_string();
    let body = text.strip_prefix(PREFIX).unwrap();
    for (damaged, expected) in [
        (String::new(), TokenError::NotAToken),
        ("floe-join-".to_owned(), TokenError::NotAToken),
        (body.to_owned(), TokenError::NotAToken),
        (text.to_uppercase(), TokenError::NotAToken),
        (format!("floe-join-2-{body}"), TokenError::UnknownVersion("2".to_owned())),
        (PREFIX.to_owned(), TokenError::Length(0)),
        (text.get(..text.len() - 1).unwrap().to_owned(), TokenError::Length(74)),
        (format!("{text}A"), TokenError::Length(76)),
        (format!("{text}="), TokenError::Character(88)),
        (format!("{PREFIX} {body}"), TokenError::Character(13)),
        (format!("{PREFIX}{}", "A".repeat(75)), TokenError::Checksum),
    ] {
        assert_eq!(parse(&damaged), Err(expected), "{damaged:?}");
    }
}

proptest! {
    #[test]
    fn any_token_round_trips(fingerprint: [u8; 32]) {
        let token = JoinToken::generate(Fingerprint(fingerprint));
        prop_assert_eq!(parse(&token.text()), Ok(token));
    }

    #[test]
    fn truncated_token_is_rejected(end in 0usize..87) {
        prop_assert!(parse(token().text().get(..end).unwrap()).is_err());
    }

    #[test]
    fn changed_character_is_rejected(at in 12usize..87, other in "[A-Za-z0-9_-]") {
        let mut text = token().text().to_string();
        prop_assume!(text.get(at..=at) != Some(other.as_str()));
        text.replace_range(at..=at, &other);
        prop_assert_eq!(parse(&text), Err(TokenError::Checksum));
    }

    #[test]
    fn swapped_characters_are_rejected(at in 12usize..86) {
        let mut characters: Vec<char> = token().text().chars().collect();
        prop_assume!(characters.get(at) != characters.get(at + 1));
        characters.swap(at, at + 1);
        let swapped: String = characters.into_iter().collect();
        prop_assert_eq!(parse(&swapped), Err(TokenError::Checksum));
    }

    #[test]
    fn dropped_or_doubled_character_is_rejected(at in 12usize..87) {
        let text = token().text().to_string();
        let (front, back) = text.split_at(at);
        prop_assert_eq!(parse(&format!("{front}{}", back.get(1..).unwrap())), Err(TokenError::Length(74)));
        prop_assert_eq!(parse(&format!("{front}{}{back}", back.get(..1).unwrap())), Err(TokenError::Length(76)));
    }

    #[test]
    fn errors_do_not_quote_input(text in "(floe-join-1-)?\\PC{12,100}") {
        let error = parse(&text).unwrap_err().to_string();
        prop_assert!(!error.contains(&text), "{error}");
    }
}
