//! Limits on all untrusted input.

/// Maximum length of an image reference, in bytes.
pub const MAX_REFERENCE_BYTES: usize = 4096;
/// Maximum size of a manifest or index, in bytes; the limit that registries apply.
pub const MAX_MANIFEST_BYTES: usize = 4 << 20;
/// Maximum size of an image configuration, in bytes.
pub const MAX_CONFIG_BYTES: usize = 8 << 20;
/// Maximum number of layers in an image.
pub const MAX_LAYERS: usize = 127;
/// Maximum transferred size of a layer, in bytes.
pub const MAX_LAYER_BYTES: u64 = 32 << 30;
/// Maximum unpacked size of all layers of an image, in bytes. Each entry counts as at least 512 bytes.
pub const MAX_UNPACKED_BYTES: u64 = 64 << 30;
/// Maximum number of entries in a layer.
pub const MAX_ENTRIES: u64 = 1_000_000;
/// Maximum length of a path in a layer, in bytes.
pub const MAX_PATH_BYTES: usize = 4095;
/// Maximum length of a file name, in bytes.
pub const MAX_NAME_BYTES: usize = 255;
/// Maximum size of an extended tar header (long names, attributes), in bytes.
pub const MAX_EXTENSION_BYTES: u64 = 1 << 20;
/// The highest user or group ID that exists in containers. Higher IDs map to `nobody`.
pub const MAX_ID: u64 = 2_147_483_646;
/// Maximum size of a token service response, in bytes.
pub const MAX_TOKEN_BYTES: usize = 1 << 20;
