//! Streaming decompression and hashing of layers.

use crate::{digest::Digest, manifest::LayerFormat};
use flate2::bufread::MultiGzDecoder;
use ring::digest::{Context, SHA256};
use ruzstd::decoding::{
    BlockDecodingStrategy, FrameDecoder,
    errors::{FrameDecoderError, ReadFrameHeaderError},
};
use std::io::{self, BufRead, BufReader, Read};

/// A reader that hashes the bytes read through it.
pub(crate) struct HashingReader<R> {
    inner: R,
    hash: Context,
}

impl<R: Read> HashingReader<R> {
    pub(crate) fn new(inner: R) -> Self {
        Self { inner, hash: Context::new(&SHA256) }
    }

    /// The digest of the bytes read so far.
    pub(crate) fn digest(self) -> Digest {
        Digest::from_hash(self.hash)
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.hash.update(buffer.get(..n).unwrap_or_default());
        Ok(n)
    }
}

/// A reader that decompresses its input.
pub(crate) enum Decompressor<R: Read> {
    Plain(BufReader<R>),
    Gzip(Box<MultiGzDecoder<BufReader<R>>>),
    Zstd(Box<ZstdFrames<BufReader<R>>>),
}

impl<R: Read> Decompressor<R> {
    pub(crate) fn new(inner: R, format: LayerFormat) -> Self {
        let inner = BufReader::with_capacity(64 << 10, inner);
        match format {
            LayerFormat::Plain | LayerFormat::Wasm => Self::Plain(inner),
            LayerFormat::Gzip => Self::Gzip(Box::new(MultiGzDecoder::new(inner))),
            LayerFormat::Zstd => Self::Zstd(Box::new(ZstdFrames::BetweenFrames(inner))),
        }
    }
}

impl<R: Read> Read for Decompressor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(inner) => inner.read(buffer),
            Self::Gzip(inner) => inner.read(buffer),
            Self::Zstd(inner) => inner.read(buffer),
        }
    }
}

/// Reads all frames of a zstd stream in sequence; the decoder handles only one frame at a time.
pub(crate) enum ZstdFrames<R: Read> {
    BetweenFrames(R),
    InFrame(R, Box<FrameDecoder>),
    Failed,
}

impl<R: BufRead> Read for ZstdFrames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match std::mem::replace(self, ZstdFrames::Failed) {
                ZstdFrames::Failed => return Err(io::Error::other("the stream already failed")),
                ZstdFrames::BetweenFrames(mut inner) => {
                    if inner.fill_buf()?.is_empty() {
                        *self = ZstdFrames::BetweenFrames(inner);
                        return Ok(0);
                    }
                    *self = next_frame(inner)?;
                }
                ZstdFrames::InFrame(mut inner, mut decoder) => {
                    while decoder.can_collect() == 0 && !decoder.is_finished() {
                        decoder.decode_blocks(&mut inner, BlockDecodingStrategy::UptoBlocks(1)).map_err(invalid_data)?;
                    }
                    let n = decoder.read(buffer)?;
                    let is_done = decoder.is_finished() && decoder.can_collect() == 0;
                    *self = if is_done { ZstdFrames::BetweenFrames(inner) } else { ZstdFrames::InFrame(inner, decoder) };
                    if n > 0 || buffer.is_empty() {
                        return Ok(n);
                    }
                }
            }
        }
    }
}

/// Starts decoding the next frame, or skips it if it is a skippable frame.
fn next_frame<R: BufRead>(mut inner: R) -> io::Result<ZstdFrames<R>> {
    let mut decoder = FrameDecoder::new();
    match decoder.init(&mut inner) {
        Ok(()) => Ok(ZstdFrames::InFrame(inner, Box::new(decoder))),
        Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
            let skipped = io::copy(&mut inner.by_ref().take(u64::from(length)), &mut io::sink())?;
            if skipped == u64::from(length) { Ok(ZstdFrames::BetweenFrames(inner)) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
        }
        Err(error) => Err(invalid_data(error)),
    }
}

fn invalid_data(error: FrameDecoderError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    fn read_all(bytes: &[u8], format: LayerFormat) -> io::Result<String> {
        let mut text = String::new();
        Decompressor::new(bytes, format).read_to_string(&mut text).map(|_| text)
    }

    #[test]
    fn all_zstd_frames_are_read() {
        let frame = |text: &str| compress_to_vec(text.as_bytes(), CompressionLevel::Fastest);
        let skipped = [&0x184D_2A50u32.to_le_bytes()[..], &4u32.to_le_bytes(), b"skip"].concat();
        let three = [frame("one "), skipped, frame("two "), frame("three")].concat();
        assert_eq!(read_all(&three, LayerFormat::Zstd).unwrap(), "one two three");
        assert!(read_all(&three[..three.len() - 3], LayerFormat::Zstd).is_err());
        assert!(read_all(b"no zstd at all", LayerFormat::Zstd).is_err());
        assert!(read_all(&[&0x184D_2A50u32.to_le_bytes()[..], &9u32.to_le_bytes(), b"short"].concat(), LayerFormat::Zstd).is_err());
        assert_eq!(read_all(b"", LayerFormat::Zstd).unwrap(), "");
    }

    #[test]
    fn hashing_reader_computes_digest() {
        let mut reader = HashingReader::new(&b"abc"[..]);
        io::copy(&mut reader, &mut io::sink()).unwrap();
        assert_eq!(reader.digest(), Digest::of(b"abc"));
    }
}
