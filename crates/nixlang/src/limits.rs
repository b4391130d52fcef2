//! Resource limits for one evaluation. Each has a name, a default and an error that names it.

/// Default for [`Limits::fuel`]: at most a few seconds of work.
pub const DEFAULT_FUEL: u64 = 20_000_000;
/// Default for [`Limits::depth`].
pub const DEFAULT_DEPTH: u32 = 10_000;
/// The largest accepted [`Limits::depth`]. The evaluation thread's stack is sized by the depth limit.
pub const MAX_DEPTH: u32 = 50_000;
/// Default for [`Limits::memory_bytes`].
pub const DEFAULT_MEMORY_BYTES: u64 = 256 << 20;
/// The largest accepted [`Limits::memory_bytes`]. Every object costs at least eight bytes, so object indexes fit in 32 bits.
pub const MAX_MEMORY_BYTES: u64 = 16 << 30;
/// Default for [`Limits::source_bytes`].
pub const DEFAULT_SOURCE_BYTES: usize = 1 << 20;
/// The largest accepted [`Limits::source_bytes`]. Offsets are 32-bit, and parsing time grows with the size.
pub const MAX_SOURCE_BYTES: usize = 16 << 20;
/// Default for [`Limits::files`].
pub const DEFAULT_FILES: usize = 256;
/// Default for [`Limits::string_bytes`].
pub const DEFAULT_STRING_BYTES: usize = 16 << 20;
/// Default for [`Limits::list_len`].
pub const DEFAULT_LIST_LEN: usize = 1_000_000;
/// Default for [`Limits::output_bytes`].
pub const DEFAULT_OUTPUT_BYTES: usize = 8 << 20;
/// Default for [`Limits::output_depth`], low enough for `serde_json` to parse the result again.
pub const DEFAULT_OUTPUT_DEPTH: u32 = 100;
/// The largest accepted [`Limits::output_depth`]. The caller drops the value recursively on a normal stack.
pub const MAX_OUTPUT_DEPTH: u32 = 512;

/// Maximum nesting of brackets, strings and interpolations in a source.
pub const MAX_SOURCE_NESTING: usize = 256;
/// Maximum number of tokens in a source, excluding whitespace and comments.
pub const MAX_SOURCE_TOKENS: usize = 200_000;
/// Maximum depth of an expression tree, including operator chains.
pub const MAX_EXPRESSION_DEPTH: u32 = 1_000;
/// Maximum number of components in a binding's attribute path (`a.b.c = 1`).
pub const MAX_ATTRPATH_LEN: usize = 64;
/// Maximum number of frames in an error's trace. Further outer frames are only counted.
pub const MAX_TRACE: usize = 8;
/// Maximum number of `builtins.trace` messages kept.
pub const MAX_MESSAGES: usize = 100;
/// Maximum length of a regular expression, in bytes.
pub const MAX_REGEX_BYTES: usize = 4_096;

/// Resource limits for one evaluation. They cover the job file and everything it imports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Evaluation steps: one per expression, plus more when a built-in function processes many elements or bytes.
    pub fuel: u64,
    /// Depth of nested evaluations, at most [`MAX_DEPTH`]. A Nix function call uses two to four levels.
    pub depth: u32,
    /// Total bytes allocated, at most [`MAX_MEMORY_BYTES`]. Nothing is freed before the end, so this also bounds actual memory use.
    pub memory_bytes: u64,
    /// Size in bytes of each source or `readFile` file, at most [`MAX_SOURCE_BYTES`].
    pub source_bytes: usize,
    /// Number of files read by `import` and `readFile`, excluding the job file itself.
    pub files: usize,
    /// Size in bytes of each string.
    pub string_bytes: usize,
    /// Number of elements in each list, or attributes in each set.
    pub list_len: usize,
    /// Approximate size in bytes of the result as JSON.
    pub output_bytes: usize,
    /// Nesting depth of the result, at most [`MAX_OUTPUT_DEPTH`].
    pub output_depth: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            fuel: DEFAULT_FUEL,
            depth: DEFAULT_DEPTH,
            memory_bytes: DEFAULT_MEMORY_BYTES,
            source_bytes: DEFAULT_SOURCE_BYTES,
            files: DEFAULT_FILES,
            string_bytes: DEFAULT_STRING_BYTES,
            list_len: DEFAULT_LIST_LEN,
            output_bytes: DEFAULT_OUTPUT_BYTES,
            output_depth: DEFAULT_OUTPUT_DEPTH,
        }
    }
}

impl Limits {
    /// Checks that no limit exceeds the maximum that the evaluator can safely support.
    pub(crate) fn check(&self) -> Result<(), String> {
        let too_large = |name: &str, value: u64, max: u64| Err(format!("limits: {name} is {value}, the most is {max}"));
        if self.depth > MAX_DEPTH {
            return too_large("depth", self.depth.into(), MAX_DEPTH.into());
        }
        if self.memory_bytes > MAX_MEMORY_BYTES {
            return too_large("memory_bytes", self.memory_bytes, MAX_MEMORY_BYTES);
        }
        if self.output_depth > MAX_OUTPUT_DEPTH {
            return too_large("output_depth", self.output_depth.into(), MAX_OUTPUT_DEPTH.into());
        }
        if self.source_bytes > MAX_SOURCE_BYTES {
            return too_large("source_bytes", self.source_bytes as u64, MAX_SOURCE_BYTES as u64);
        }
        Ok(())
    }
}
