//! `bcrypt` and `rsadecrypt`. Both charge their CPU cost to the budget up front.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use num_bigint::BigUint;

use super::{Call, FnResult, Function, ValueError, function};

pub(super) const FUNCTIONS: &[Function] = &[function("bcrypt", 1, 2, hash_password), function("rsadecrypt", 2, 2, rsa_decrypt)];

const DEFAULT_COST: u32 = 10;
const MAX_COST: u32 = 14;
const MAX_PASSWORD_BYTES: usize = 72;
const MAX_RSA_BITS: u64 = 8192;

fn hash_password(c: &Call<'_>) -> FnResult {
    let cost = match if c.len() > 1 { c.int(1)? } else { 0 } {
        ..4 => DEFAULT_COST,
        cost => u32::try_from(cost).ok().filter(|cost| *cost <= MAX_COST).ok_or_else(|| format!("the cost must be at most {MAX_COST}"))?,
    };
    let password = c.text(0)?;
    if password.len() > MAX_PASSWORD_BYTES {
        return Err(format!("the password has more than {MAX_PASSWORD_BYTES} bytes").into());
    }
    c.budget.charge(200 << cost)?;
    let (salt, key) = (c.random()?, password.bytes().chain([0]).take(MAX_PASSWORD_BYTES).collect::<Vec<_>>());
    let [hash @ .., _] = bcrypt::bcrypt(cost, salt, &key);
    c.make_text(format!("$2a${cost:02}${}{}", bcrypt::BASE_64.encode(salt), bcrypt::BASE_64.encode(hash)))
}

/// Decrypts RSA with PKCS #1 v1.5 padding. It need not run in constant time: the caller supplies both the key and the ciphertext.
fn rsa_decrypt(c: &Call<'_>) -> FnResult {
    let ciphertext = decode_base64(&c.text(0)?).ok_or("the ciphertext is not base64")?;
    let (modulus, exponent) = private_key(&c.text(1)?)?;
    let size = modulus.to_bytes_be().len();
    c.budget.charge(1_000 + size.pow(3) / 512)?;
    let ciphertext = Some(BigUint::from_bytes_be(&ciphertext)).filter(|number| *number < modulus);
    // Expect `size - 1` bytes, because converting the integer to bytes drops the padded block's leading zero.
    let block = ciphertext.map(|number| number.modpow(&exponent, &modulus).to_bytes_be()).filter(|block| block.len() + 1 == size);
    let plaintext = block.as_deref().and_then(unpad).ok_or("the ciphertext was not encrypted for this key")?;
    c.make_text(std::str::from_utf8(plaintext).map_err(|_| "the plaintext is not UTF-8")?)
}

fn unpad(block: &[u8]) -> Option<&[u8]> {
    let padded = block.strip_prefix(&[2])?;
    padded.get(padded.iter().position(|byte| *byte == 0).filter(|padding| *padding >= 8)? + 1..)
}

fn decode_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text.split_whitespace().collect::<String>()).ok()
}

/// Parses a PEM RSA private key and returns its modulus and private exponent.
fn private_key(pem: &str) -> Result<(BigUint, BigUint), ValueError> {
    let der = pem.split_once("-----BEGIN RSA PRIVATE KEY-----").and_then(|(_, rest)| decode_base64(rest.split_once("-----END")?.0));
    let numbers = der.and_then(|der| yasna::parse_der(&der, |key| key.collect_sequence_of(|number| number.read_bigint_bytes())).ok());
    let Some([_version, (modulus, _), _public, (exponent, _), ..]) = numbers.as_deref() else {
        return Err("the key must be an unencrypted PEM \"RSA PRIVATE KEY\"; convert it with openssl rsa -traditional".into());
    };
    let (modulus, exponent) = (BigUint::from_bytes_be(modulus), BigUint::from_bytes_be(exponent));
    if modulus.bits() > MAX_RSA_BITS || exponent >= modulus {
        return Err(format!("the key is invalid or has more than {MAX_RSA_BITS} bits").into());
    }
    Ok((modulus, exponent))
}
