//! The directory operations that snapshots need, as a trait so that tests can substitute a fake.

use std::{
    fmt::Debug,
    fs::{File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// A large file is flushed in parts of this size. Flushing it at once would delay the log's syncs on that disk long enough for an election.
const FLUSH_BYTES: usize = 4 << 20;

/// A file while it is being created.
pub trait NewFile: Read + Write + Seek {}

impl<T: Read + Write + Seek> NewFile for T {}

/// Writes a new file's content.
pub type Fill<'a> = &'a mut dyn FnMut(&mut dyn NewFile) -> io::Result<()>;

/// A directory whose files do not change once they are written. All methods block.
pub trait Directory: Debug + Send + Sync {
    /// The file names.
    ///
    /// # Errors
    /// When it cannot be read.
    fn list(&self) -> io::Result<Vec<String>>;
    /// A file's content.
    ///
    /// # Errors
    /// When it cannot be read.
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;
    /// A file's size, and a reader that still works after the file is removed.
    ///
    /// # Errors
    /// When it cannot be opened.
    fn open(&self, name: &str) -> io::Result<(u64, Box<dyn Read + Send>)> {
        let content = self.read(name)?;
        Ok((content.len() as u64, Box::new(io::Cursor::new(content))))
    }
    /// Creates or replaces a file. It is not durable until [`Directory::sync_file`] and [`Directory::sync`].
    ///
    /// # Errors
    /// When it cannot be written.
    fn write(&self, name: &str, fill: Fill<'_>) -> io::Result<()>;
    /// Makes a file's content durable.
    ///
    /// # Errors
    /// If the sync fails, after which the file's content cannot be trusted.
    fn sync_file(&self, name: &str) -> io::Result<()>;
    /// Renames a file, replacing any file with the new name.
    ///
    /// # Errors
    /// When that fails.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    ///
    /// # Errors
    /// When that fails.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the directory entries durable.
    ///
    /// # Errors
    /// When that fails.
    fn sync(&self) -> io::Result<()>;
    /// A file's name for messages.
    fn display(&self, name: &str) -> String {
        name.to_owned()
    }
}

/// A directory on the real file system.
#[derive(Clone, Debug)]
pub struct FsDirectory {
    path: PathBuf,
}

impl FsDirectory {
    /// The directory at `path`, which exists.
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }
}

impl Directory for FsDirectory {
    fn list(&self) -> io::Result<Vec<String>> {
        let names = std::fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        names.collect()
    }
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        std::fs::read(self.path.join(name))
    }
    fn open(&self, name: &str) -> io::Result<(u64, Box<dyn Read + Send>)> {
        let file = File::open(self.path.join(name))?;
        Ok((file.metadata()?.len(), Box::new(file)))
    }
    fn write(&self, name: &str, fill: Fill<'_>) -> io::Result<()> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(0o600).open(self.path.join(name))?;
        fill(&mut PacedFile { file, unflushed: 0 })
    }
    fn sync_file(&self, name: &str) -> io::Result<()> {
        floe_os::sync(self.path.join(name))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.path.join(from), self.path.join(to))
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path.join(name))
    }
    fn sync(&self) -> io::Result<()> {
        floe_os::sync(&self.path)
    }
    fn display(&self, name: &str) -> String {
        self.path.join(name).display().to_string()
    }
}

/// Flushes after every [`FLUSH_BYTES`].
struct PacedFile {
    file: File,
    unflushed: usize,
}

impl Write for PacedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unflushed >= FLUSH_BYTES {
            self.flush()?;
        }
        self.file.write(bytes.get(..FLUSH_BYTES).unwrap_or(bytes)).inspect(|written| self.unflushed += written)
    }
    fn flush(&mut self) -> io::Result<()> {
        self.unflushed = 0;
        self.file.sync_data()
    }
}

impl Read for PacedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

impl Seek for PacedFile {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}
