//! Kernel randomness for keys, IDs, serial numbers and tokens. The crate's only source of random bytes.

use zeroize::Zeroizing;

/// `N` random bytes, zeroed when dropped.
pub(crate) fn bytes<const N: usize>() -> Zeroizing<[u8; N]> {
    let mut buffer = Zeroizing::new([0; N]);
    getrandom::fill(buffer.as_mut_slice()).expect("invariant: every supported kernel provides random numbers");
    buffer
}
