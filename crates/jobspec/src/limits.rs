//! Resource limits for one parse. Each has a name, a default and an error that names it.

/// Default for [`Limits::source_bytes`].
pub const MAX_SOURCE_BYTES: usize = 4 << 20;
/// Maximum nesting of brackets, braces, parentheses and `${` in HCL, or of objects and lists in JSON and Nix.
pub const MAX_DEPTH: usize = 32;
/// Maximum number of tokens in a job file. String contents, whitespace and comments do not count.
pub const MAX_TOKENS: usize = 200_000;
/// Maximum number of entries in one HCL `{ ... }`, because the parser compares each key with all the others.
pub const MAX_ENTRIES: usize = 1_024;
/// Default for [`Limits::steps`].
pub const MAX_STEPS: u64 = 5_000_000;
/// Default for [`Limits::allocated_bytes`].
pub const MAX_ALLOCATED_BYTES: u64 = 128 << 20;
/// Default for [`Limits::value_bytes`].
pub const MAX_VALUE_BYTES: usize = 8 << 20;
/// Default for [`Limits::output_bytes`].
pub const MAX_OUTPUT_BYTES: usize = 16 << 20;
/// Default for [`Limits::blocks`].
pub const MAX_BLOCKS: usize = 50_000;
/// Maximum depth of nested evaluations, for example in a chain of locals.
pub const MAX_EVAL_DEPTH: usize = 200;
/// Maximum number of errors reported. Parsing stops at the next one.
pub const MAX_ERRORS: usize = 20;
/// Maximum number of warnings kept.
pub const MAX_WARNINGS: usize = 20;
/// Maximum length of a regular expression, in bytes.
pub const MAX_REGEX_BYTES: usize = 4_096;
/// Maximum number of elements that `range` and `setproduct` may produce.
pub const MAX_ELEMENTS: usize = 65_536;
/// Maximum number of externally supplied variables.
pub const MAX_VARIABLES: usize = 4_096;

/// Resource limits for one parse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Size in bytes of the job file, each variable file and each file that a function reads.
    pub source_bytes: usize,
    /// Evaluation steps: one per expression, plus more for operations on long strings or many elements.
    pub steps: u64,
    /// Total bytes allocated for values during evaluation. Freed memory is not credited back.
    pub allocated_bytes: u64,
    /// Serialized size in bytes of any single value.
    pub value_bytes: usize,
    /// Total size in bytes of all values in the job.
    pub output_bytes: usize,
    /// Number of blocks in the job after `dynamic` blocks are expanded.
    pub blocks: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            source_bytes: MAX_SOURCE_BYTES,
            steps: MAX_STEPS,
            allocated_bytes: MAX_ALLOCATED_BYTES,
            value_bytes: MAX_VALUE_BYTES,
            output_bytes: MAX_OUTPUT_BYTES,
            blocks: MAX_BLOCKS,
        }
    }
}
