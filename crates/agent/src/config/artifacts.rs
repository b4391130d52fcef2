//! `client.artifact`: size limits, timeouts, and the host directories that artifacts may be copied from.

use super::ArtifactBlock;
use anyhow::{Context, bail};
use floe_client::{ArtifactLimits, ArtifactSettings};
use floe_model::{Nanos, resources::parse_bytes};
use std::{
    path::{Component, Path, PathBuf},
    time::Duration,
};

/// Maximum entries in `file_folders`. Each one is mounted for every download.
pub(super) const MAX_FILE_DIRS: usize = 64;

/// Builds the client's artifact settings.
pub(super) fn settings(block: &ArtifactBlock) -> anyhow::Result<ArtifactSettings> {
    let default = ArtifactLimits::default();
    let timeout = |name: &str, value: Option<Nanos>, default: Duration| match value {
        Some(value) if value <= Nanos::ZERO => bail!("client.artifact.{name} must be greater than zero"),
        value => Ok(value.map_or(default, |v| v.to_std())),
    };
    let size = |name: &str, value: &str, default: u64| match value {
        "" => Ok(default),
        value => size_limit(value)
            .with_context(|| format!("client.artifact.{name} {value:?} must be a size such as \"100GB\", or \"0\" for no limit")),
    };
    let limits = ArtifactLimits {
        http_read_timeout: timeout("http_read_timeout", block.http_read_timeout, default.http_read_timeout)?,
        s3_timeout: timeout("s3_timeout", block.s3_timeout, default.s3_timeout)?,
        git_timeout: timeout("git_timeout", block.git_timeout, default.git_timeout)?,
        http_max_size: size("http_max_size", &block.http_max_size, default.http_max_size)?,
        decompression_file_count_limit: match block.decompression_file_count_limit {
            Some(0) => u64::MAX,
            count => count.unwrap_or(default.decompression_file_count_limit),
        },
        decompression_size_limit: size("decompression_size_limit", &block.decompression_size_limit, default.decompression_size_limit)?,
    };
    if block.file_folders.len() > MAX_FILE_DIRS {
        bail!("client.artifact.file_folders: there are {}, and at most {MAX_FILE_DIRS} are allowed", block.file_folders.len());
    }
    Ok(ArtifactSettings { limits, file_dirs: block.file_folders.iter().map(|f| parse_dir(f)).collect::<anyhow::Result<_>>()? })
}

fn parse_dir(text: &str) -> anyhow::Result<PathBuf> {
    let path = Path::new(text);
    let is_plain = path.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
    if !path.is_absolute() || !is_plain || path == Path::new("/") || text.contains('\0') {
        bail!("client.artifact.file_folders: {text:?} must be an absolute path of a directory, without \"..\", and not /");
    }
    Ok(path.components().collect())
}

/// Parses a size with an optional unit. Zero means unlimited.
pub(super) fn size_limit(text: &str) -> Option<u64> {
    parse_bytes(text).map(|bytes| if bytes == 0 { u64::MAX } else { bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        for (text, want) in [
            ("100GB", Some(100_000_000_000)),
            ("10 MiB", Some(10 << 20)),
            ("20G", Some(20_000_000_000)),
            ("3 Ki", Some(3 << 10)),
            ("1iB", None),
            ("1BB", None),
            ("7", Some(7)),
            ("0", Some(u64::MAX)),
            ("", None),
            ("1.5GB", None),
            ("1 lot", None),
            ("99999999999 TB", None),
        ] {
            assert_eq!(size_limit(text), want, "{text}");
        }
    }
}
