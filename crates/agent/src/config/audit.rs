//! The `audit` block.

use super::file::AuditBlock;
use anyhow::ensure;
use floe_server::AuditConfig;

const MAX_FILES: u32 = 1_000;

/// Builds the audit log settings; `None` if auditing is disabled. A relative path is relative to the data directory.
pub(super) fn configured(block: &AuditBlock) -> anyhow::Result<Option<AuditConfig>> {
    let (megabytes, max_files) = (block.max_file_size.unwrap_or(100), block.max_files.unwrap_or(10));
    ensure!(megabytes > 0, "audit.max_file_size must be at least 1");
    ensure!((1..=MAX_FILES).contains(&max_files), "audit.max_files must be between 1 and {MAX_FILES}");
    let path = if block.path.is_empty() { "audit/audit.log" } else { &block.path };
    let is_enabled = block.enabled.unwrap_or(*block != AuditBlock::default());
    Ok(is_enabled.then(|| AuditConfig { path: path.into(), max_bytes: u64::from(megabytes) << 20, max_files }))
}
