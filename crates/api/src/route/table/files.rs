//! Routes: Logs and files.

routes! {
    files "Logs and files";

    /// Stream a task's logs. Parameters: `task`, `type` (`stdout` or `stderr`), `follow`, `origin`, `offset`, `plain`.
    /// `tail_lines` starts at the last lines, and `since` at a time in Unix nanoseconds; they replace `origin` and `offset`. With either,
    /// or with `timestamps`, each frame is one line of JSON with the `Time` at which its data was written, if that is recorded. A frame
    /// with `CaughtUp` ends the existing output. Nodes that support these three parameters set the header `X-Floe-Log-Times`.
    ClientLogs(id): Get "/v1/client/fs/logs/{alloc}", Alloc(Cap::ReadLogs), Owner,
        () => Raw, [query("task type follow:bool origin offset:int plain:bool timestamps:bool tail_lines:int since:int")], logs::read(id).await;
}

// The following endpoints share the variant `Route::ClientFiles` and its handler.

endpoint! {
    "Logs and files"
    /// List the directory at `path`.
    ListFiles(alloc): Get "/v1/client/fs/ls/{alloc}", Alloc(Cap::ReadFs), Owner,
        () => Vec<node::AllocFileInfo>, [restricted, query("path")]
}

endpoint! {
    "Logs and files"
    /// Read the metadata of the file at `path`.
    StatFile(alloc): Get "/v1/client/fs/stat/{alloc}", Alloc(Cap::ReadFs), Owner,
        () => node::AllocFileInfo, [restricted, query("path")]
}

endpoint! {
    "Logs and files"
    /// Read the file at `path`.
    CatFile(alloc): Get "/v1/client/fs/cat/{alloc}", Alloc(Cap::ReadFs), Owner,
        () => Raw, [restricted, query("path")]
}

endpoint! {
    "Logs and files"
    /// Read `limit` bytes from `offset` of the file at `path`. A `limit` of 0, or none, reads to the end.
    ReadFileAt(alloc): Get "/v1/client/fs/readat/{alloc}", Alloc(Cap::ReadFs), Owner,
        () => Raw, [restricted, query("path offset:int limit:int")]
}

endpoint! {
    "Logs and files"
    /// Stream the file at `path`. Parameters: `follow`, `origin`, `offset`, `plain`.
    StreamFile(alloc): Get "/v1/client/fs/stream/{alloc}", Alloc(Cap::ReadFs), Owner,
        () => Raw, [restricted, query("path follow:bool origin offset:int plain:bool")]
}
